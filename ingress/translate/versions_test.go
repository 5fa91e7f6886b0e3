package translate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/ingress/translate"
)

func TestTranslate_FieldsOfOtherVersionsAreHonouredOrClose(t *testing.T) {
	const (
		validation = "frontendValidation: {caCertificateRefs: [{group: '', kind: Secret, name: tls}]}"
		backend    = "backendRefs: [{name: orders, port: 80}]"
		both       = "route a.test; route b.test; "
	)
	for _, c := range []struct {
		name, gateway, a, b, route, rule, more string
		want, says                             string
	}{
		{name: "none", want: both + "tls a.test; tls b.test"},
		{name: "frontendValidation on the whole port", a: validation, b: validation, want: both + "tls a.test verified; tls b.test verified"},
		{name: "frontendValidation on a part of it", a: validation, want: "route b.test; tls b.test", says: "spec.listeners[0].tls.frontendValidation"},
		{name: "backendTLS", gateway: "backendTLS: {clientCertificateRef: {name: tls}}", want: both + "tls a.test; tls b.test; tls client"},
		{name: "TLS options", b: "options: {gateway.istio.io/tls-terminate-mode: MUTUAL}", want: "route a.test; tls a.test", says: "tls.options"},
		{
			name: "a listener's filters", b: "options: {}}, filters: {requests: [{type: ExternalAuth, externalAuth: {protocol: HTTP, backendRef: {name: orders, port: 80}}}]",
			want: "route a.test; tls a.test", says: "a listener's filters",
		},
		{name: "an address without a value", gateway: "addresses: [{type: IPAddress}]", want: both + "tls a.test; tls b.test"},
		{name: "routability", gateway: "addresses: [{type: IPAddress, routability: Cluster}]", says: "routability is not supported"},
		{
			name: "sessionPersistence of v1.6", rule: "{matches: [{path: {value: /x}}], sessionPersistence: {sessionName: s, cookieConfig: {}}, " + backend + "}",
			want: "route a.test; route a.test; route b.test; route b.test; tls a.test; tls b.test",
		},
		{name: "a field of a Gateway", gateway: "allowedClients: [ann]", says: "spec.allowedClients"},
		{name: "a field of a route", route: "auth: {}", want: "closed a.test; closed b.test; tls a.test; tls b.test", says: "spec.auth"},
		{
			name: "a field of one rule", rule: "{matches: [{path: {value: /x}, source: 10.0.0.1}], " + backend + "}",
			want: "closed a.test; closed b.test; " + both + "tls a.test; tls b.test", says: "spec.rules[1].matches[0].source",
		},
		{
			name: "a field of another type", rule: "{name: [x], " + backend + "}",
			want: "closed a.test; closed a.test; closed b.test; closed b.test; tls a.test; tls b.test", says: "does not have the types",
		},
		{
			name: "a field of a policy",
			more: "- {kind: BackendTLSPolicy, metadata: {namespace: shop, name: p}, spec: {targetRefs: [{group: '', kind: Service, name: orders}], " +
				"validation: {hostname: o.test, caCertificateRefs: [{group: '', kind: Secret, name: tls}], pins: [x]}}}",
			want: "closed a.test; closed b.test; tls a.test; tls b.test", says: "spec.validation.pins",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan := translate.Translate(load(fmt.Sprintf(`- {kind: Gateway, metadata: {namespace: shop, name: web}, spec: {gatewayClassName: muster, listeners: [
    {name: a, port: 443, protocol: HTTPS, hostname: a.test, tls: {certificateRefs: [{name: tls}], %s}},
    {name: b, port: 443, protocol: HTTPS, hostname: b.test, tls: {certificateRefs: [{name: tls}], %s}}], %s}}
- {kind: HTTPRoute, metadata: {namespace: shop, name: r}, spec: {parentRefs: [{name: web}], rules: [{%s}, %s], %s}}
%s`, c.a, c.b, c.gateway, backend, c.rule, c.route, c.more)), options(), nil)
			groupOf(t, plan)
			if got, status := served(plan), string(statusOf(plan)); got != c.want || !strings.Contains(status, c.says) {
				t.Errorf("got %q, want %q and a status with %q:\n%s", got, c.want, c.says, status)
			}
		})
	}
}

// served lists the hosts of a plan's routes and certificates.
func served(plan *translate.Plan) string {
	var lines []string
	for _, item := range plan.Items {
		switch r, s := item.Resource.GetRoute(), item.Resource.GetSsl(); {
		case r.GetPlugins()["mocking"] != nil:
			lines = append(lines, "closed "+r.Hosts[0])
		case r != nil:
			lines = append(lines, "route "+r.Hosts[0])
		case s.GetType() == "client":
			lines = append(lines, "tls client")
		case s.GetClient() != nil:
			lines = append(lines, "tls "+s.Snis[0]+" verified")
		case s != nil:
			lines = append(lines, "tls "+s.Snis[0])
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "; ")
}
