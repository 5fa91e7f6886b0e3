package translate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/ingress/translate"
)

func TestTranslate_MirrorDoesNotBypassBackendTLSPolicy(t *testing.T) {
	const route = `- {kind: Gateway, metadata: {namespace: shop, name: web}, spec: {gatewayClassName: muster, listeners: [{name: a, port: 80, protocol: HTTP}]}}
- {kind: %s, metadata: {namespace: shop, name: r}, spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: leaving, port: 80}],
    filters: [{type: RequestMirror, requestMirror: {backendRef: {name: orders, port: 80}}}]}]}}
`
	const policy = `- {kind: BackendTLSPolicy, metadata: {namespace: shop, name: p}, spec: {targetRefs: [{group: '', kind: Service, %s}],
    validation: {hostname: o.test, caCertificateRefs: [{group: '', kind: Secret, name: %s}]}}}`
	const skipped = "the mirror to Service/shop/orders is skipped"
	for _, c := range []struct {
		name, kind, target, ca string
		mirror, warning        string
	}{
		{name: "the Service", kind: "HTTPRoute", target: "name: orders", ca: "tls", warning: skipped},
		{name: "the port", kind: "HTTPRoute", target: "name: orders, sectionName: http", ca: "tls", warning: skipped},
		{name: "gRPC", kind: "GRPCRoute", target: "name: orders", ca: "tls", warning: skipped},
		{name: "an invalid policy", kind: "HTTPRoute", target: "name: orders", ca: "missing", warning: skipped},
		{name: "another port", kind: "HTTPRoute", target: "name: orders, sectionName: other", ca: "tls", mirror: "http://10.96.0.5:80"},
		{name: "the rule's backend", kind: "HTTPRoute", target: "name: leaving", ca: "tls", mirror: "http://10.96.0.5:80"},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := options()
			objects := fmt.Sprintf(route, c.kind)
			// The policy is added to a route that is already served.
			before := translate.Translate(load(objects), o, nil)
			plan := translate.Translate(load(objects+fmt.Sprintf(policy, c.target, c.ca)), o, before)
			groupOf(t, plan)
			var mirrors []string
			for _, item := range plan.Items {
				if r := item.Resource.GetRoute(); r.GetUpstreamId() != "" {
					mirrors = append(mirrors, r.Plugins["proxy-mirror"].GetFields()["host"].GetStringValue())
				}
			}
			if len(mirrors) != 1 || mirrors[0] != c.mirror {
				t.Errorf("the served routes have the mirrors %q, want only %q", mirrors, c.mirror)
			}
			warnings := strings.Join(plan.Reports[translate.Key{Kind: c.kind, Namespace: "shop", Name: "r"}].Warnings, "\n")
			if !strings.Contains(warnings, c.warning) || (warnings == "") != (c.warning == "") {
				t.Errorf("got the warnings %q, want %q", warnings, c.warning)
			}
		})
	}
}
