package compile

import (
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// defaultSNI is the name of the certificate for handshakes that no other name matches.
const defaultSNI = "*"

// sslSecret is the name of an ssl's first secret, or what the names of all begin with.
func sslSecret(id string) string { return "ssl/" + id }

// sslOfSecret returns the id in the name of an ssl's secret. No id has a slash.
func sslOfSecret(name string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(name, sslSecret("")), "/")
	return id
}

// sds names secrets that are discovered.
func sds(names ...string) []*tlsv3.SdsSecretConfig {
	out := make([]*tlsv3.SdsSecretConfig, len(names))
	for i, n := range names {
		out[i] = &tlsv3.SdsSecretConfig{Name: n, SdsConfig: ads()}
	}
	return out
}

func inline(s string) *corev3.DataSource {
	return &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: s}}
}

func certificate(name, chain, key string) *tlsv3.Secret {
	return &tlsv3.Secret{Name: name, Type: &tlsv3.Secret_TlsCertificate{TlsCertificate: &tlsv3.TlsCertificate{
		CertificateChain: inline(chain),
		PrivateKey:       inline(key),
	}}}
}

// pairSecrets names the secret of each of an ssl's pairs. Further pairs count from 2. With acme they have their DNS names instead:
// Envoy gets secrets before listeners, so by position it would briefly serve the wrong certificate when a name is added.
func pairSecrets(s *musterv1.Ssl) []string {
	names := make([]string, 1+min(len(s.GetCerts()), len(s.GetKeys())))
	for i := range names {
		switch names[i] = sslSecret(s.GetId()); {
		case s.GetAcme() != "" && i < len(s.GetSnis()):
			names[i] += "/" + lower(s.GetSnis()[i])
		case i > 0:
			names[i] += "/" + strconv.Itoa(i+1)
		}
	}
	return names
}

// secretsOf lists the secrets of an ssl: its certificates, then its client CA.
func secretsOf(s *musterv1.Ssl) []*tlsv3.Secret {
	id, names := s.GetId(), pairSecrets(s)
	secrets := []*tlsv3.Secret{certificate(names[0], s.GetCert(), s.GetKey())}
	for i, name := range names[1:] {
		secrets = append(secrets, certificate(name, s.GetCerts()[i], s.GetKeys()[i]))
	}
	if ca := s.GetClient().GetCa(); ca != "" {
		v := &tlsv3.CertificateValidationContext{TrustedCa: inline(ca), MaxVerifyDepth: wrapperspb.UInt32(verifyDepth(s.GetClient()))}
		secrets = append(secrets, &tlsv3.Secret{Name: caSecret(id), Type: &tlsv3.Secret_ValidationContext{ValidationContext: v}})
	}
	return secrets
}

// verifyDepth is how long a client's chain may be. Envoy counts the trust anchor, API7
// does not, and has 1 by default.
func verifyDepth(c *musterv1.SslClient) uint32 {
	if c.Depth == nil {
		return 2
	}
	return uint32(max(0, c.GetDepth())) + 1
}

func caSecret(id string) string { return sslSecret(id) + "/ca" }

// IsClientCA reports whether a secret is the CA of an ssl's clients.
func IsClientCA(name string) bool {
	return strings.HasPrefix(name, sslSecret("")) && strings.HasSuffix(name, "/ca")
}

// enabled reports whether a status of API7 means on.
func enabled(status *int32) bool { return status == nil || *status != 0 }

// serves reports whether an ssl has a filter chain.
func serves(s *musterv1.Ssl) bool { return s.GetType() != "client" && enabled(s.Status) }

// snisOf lists the names of an ssl as Envoy compares them.
func snisOf(s *musterv1.Ssl) []string {
	names := make([]string, len(s.GetSnis()))
	for i, n := range s.GetSnis() {
		names[i] = lower(n)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// refuseSsl returns what Envoy cannot do.
func refuseSsl(s *musterv1.Ssl) resource.Problems {
	var problems resource.Problems
	if len(s.GetClient().GetSkipMtlsUriRegex()) > 0 {
		problems = append(problems, resource.Problem{
			Path: "client.skip_mtls_uri_regex", Code: resource.CodeUnsupported,
			Message: "Envoy requests a client certificate before it knows the path",
			Hint:    "serve those paths under another SNI",
		})
	}
	for i, n := range s.GetSnis() {
		if n == defaultSNI && (s.GetClient() != nil || ofListeners(s)) {
			problems = append(problems, resource.Problem{
				Path: "snis[" + strconv.Itoa(i) + "]", Code: resource.CodeUnsupported,
				Message: "the default certificate must have the type server, and no client", Hint: "specify a domain, such as *.example.com",
			})
		}
	}
	return problems
}

// tlsVersions are the protocol versions that an ssl asks for, nil for Envoy's
// own, which are TLS 1.2 and 1.3.
func tlsVersions(protocols []string) *tlsv3.TlsParameters {
	has12, has13 := slices.Contains(protocols, "TLSv1.2"), slices.Contains(protocols, "TLSv1.3")
	switch {
	case has12 && !has13:
		return &tlsv3.TlsParameters{
			TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_2,
			TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_2,
		}
	case has13 && !has12:
		return &tlsv3.TlsParameters{
			TlsMinimumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
			TlsMaximumProtocolVersion: tlsv3.TlsParameters_TLSv1_3,
		}
	}
	return nil
}

// emptySecret returns a secret whose presence tells embedded gateways of a feature.
func emptySecret(name string) Resource {
	empty := &tlsv3.Secret{Name: name, Type: &tlsv3.Secret_GenericSecret{GenericSecret: &tlsv3.GenericSecret{}}}
	return Resource{Key: Key{wire.SecretType, empty.GetName()}, Body: marshal(empty)}
}

// chainOf is the filter chain of an ssl for those of its names that are its own.
func chainOf(s *musterv1.Ssl, snis []string) *listenerv3.FilterChain {
	name := "" // only clientCertificates asks for it, and thousands of chains have to fit
	if s.GetClient().GetCa() != "" {
		name = sslSecret(s.GetId())
	}
	return &listenerv3.FilterChain{
		Name:             name,
		FilterChainMatch: &listenerv3.FilterChainMatch{ServerNames: snis},
		TransportSocket:  socketOf(s, tlsOf(s)),
	}
}

// socketOf is the transport socket of an ssl. Envoy verifies a client only in the handshake. The
// socket's name has a digest of the client CA, so that a change of it makes Envoy drain the connections.
func socketOf(s *musterv1.Ssl, context *tlsv3.DownstreamTlsContext) *corev3.TransportSocket {
	name := "tls"
	if client := verification(s); client.GetCa() != "" {
		name += "/" + shortDigest(client)
	}
	return &corev3.TransportSocket{Name: name, ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packed(context)}}
}

// verification is what a handshake checks of the client, nil for nothing.
func verification(s *musterv1.Ssl) *musterv1.SslClient {
	client := proto.CloneOf(s.GetClient())
	if client != nil {
		client.AllowPlainHttp = nil
	}
	return client
}

// tlsOf is how data planes end TLS with the certificates of an ssl.
func tlsOf(s *musterv1.Ssl) *tlsv3.DownstreamTlsContext {
	context := &tlsv3.DownstreamTlsContext{CommonTlsContext: &tlsv3.CommonTlsContext{
		AlpnProtocols:                  []string{"h2", "http/1.1"},
		TlsParams:                      tlsVersions(s.GetSslProtocols()),
		TlsCertificateSdsSecretConfigs: sds(pairSecrets(s)...),
	}}
	if s.GetClient().GetCa() != "" {
		context.RequireClientCertificate = wrapperspb.Bool(true)
		context.CommonTlsContext.ValidationContextType = &tlsv3.CommonTlsContext_ValidationContextSdsSecretConfig{
			ValidationContextSdsSecretConfig: sds(caSecret(s.GetId()))[0],
		}
	}
	return context
}
