package plugin

import (
	"regexp"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

func clientCertAuth() Plugin {
	return Plugin{
		Name: "client-cert-auth",
		Text: `Requires a verified client certificate, and describes it to the upstream as ingress-nginx does. APISIX has no
such plugin.

The handshake verifies the certificate against client.ca of the ssl that serves the host. Requests over plaintext,
to a host whose ssl has no client.ca, or with a subject that does not match get 403. Requests whose Host is not the
connection's SNI get 421.

The upstream gets ssl-client-verify: SUCCESS, ssl-client-subject-dn and ssl-client-issuer-dn. Client headers with
these names or ssl-client-cert are removed, in any spelling.` + needsAgent,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      client-cert-auth: {subject_regex: "^CN=(billing|shipping),O=Example$"}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position: accessAt(70),
		Sets:     always(headerVariables(settings.ClientCertHeaders()...)...),
		Inspects: always(), // only the certificate
		Phase:    Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"subject_regex": {"type": "string", "minLength": 1, "maxLength": 4096, "description": "A regular expression that must match a part of the subject, which is written as in RFC 2253."},
				"pass_certificate": {"type": "boolean", "default": false, "description": "Whether the upstream gets the certificate in ssl-client-cert, as URL-encoded PEM."}
			}
		}`),
		Check: func(config Config) resource.Problems {
			if _, err := regexp.Compile(config.GetFields()["subject_regex"].GetStringValue()); err != nil {
				return problemAt("subject_regex", resource.CodeInvalid, err.Error(), "use the syntax of RE2")
			}
			return nil
		},
		Compile: compileClientCertAuth,
	}
}

func compileClientCertAuth(out *Output, config Config) {
	// The first filter removes forged headers, so that proxy-rewrite cannot copy one.
	owned := settings.ClientCertHeaders()
	changes := otherSpellings(owned...)
	for _, name := range owned {
		changes = append(changes, removal(name))
	}
	const set = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
	out.mutate(requestIDFilter, append(changes, addition(wire.PeerCertHeader, "%DOWNSTREAM_PEER_CERT%", set), addition(wire.SNIHeader, "%REQUESTED_SERVER_NAME%", set))...)
	out.PrivateHeaders = append(out.PrivateHeaders, wire.PeerCertHeader, wire.SNIHeader)
	out.call("client-cert-auth", config.withDefaults(), failClosed)
}
