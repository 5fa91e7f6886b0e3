package translate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/ingress/translate"
)

func TestTranslate_TLSRouteFollowsBackendTLSPolicy(t *testing.T) {
	const (
		terminate = "{mode: Terminate, certificateRefs: [{name: tls}]}"
		orders    = "{name: orders, port: 80}"
		leaving   = "{name: leaving, port: 80}"
	)
	policy := func(ca string, services ...string) string {
		var targets []string
		for _, name := range services {
			targets = append(targets, "{group: '', kind: Service, name: "+name+"}")
		}
		return fmt.Sprintf("- {kind: BackendTLSPolicy, metadata: {namespace: shop, name: p}, spec: {targetRefs: [%s], "+
			"validation: {hostname: o.test, caCertificateRefs: [{group: '', kind: Secret, name: %s}]}}}", strings.Join(targets, ", "), ca)
	}
	for _, c := range []struct {
		name, tls, backends, policy string
		want, says                  string
	}{
		{name: "no policy", tls: terminate, backends: orders, want: "tcp to 2 nodes"},
		{name: "a policy", tls: terminate, backends: orders, policy: policy("tls", "orders"), want: "tls to 2 nodes, verified as o.test"},
		{name: "passthrough", tls: "{mode: Passthrough}", backends: orders, policy: policy("tls", "orders"), want: "tcp to 2 nodes"},
		{name: "an invalid policy", tls: terminate, backends: orders, policy: policy("missing", "orders"), want: "tcp to 0 nodes", says: "is not valid"},
		{name: "one policy for both", tls: terminate, backends: orders + ", " + leaving, policy: policy("tls", "orders", "leaving"), want: "tls to 3 nodes, verified as o.test"},
		{name: "a policy for one of two", tls: terminate, backends: leaving + ", " + orders, policy: policy("tls", "orders"), want: "tcp to 0 nodes", says: "not one BackendTLSPolicy"},
		{name: "the other has no weight", tls: terminate, backends: orders + ", {name: leaving, port: 80, weight: 0}", policy: policy("tls", "orders"), want: "tls to 2 nodes, verified as o.test"},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := options()
			plan := translate.Translate(load(fmt.Sprintf(`- {kind: Gateway, metadata: {namespace: shop, name: web}, spec: {gatewayClassName: muster, listeners: [
    {name: a, port: 443, protocol: TLS, hostname: a.test, tls: %s}]}}
- {kind: TLSRoute, metadata: {namespace: shop, name: r}, spec: {parentRefs: [{name: web}], rules: [{backendRefs: [%s]}]}}
%s`, c.tls, c.backends, c.policy)), o, nil)
			groupOf(t, plan)
			var got string
			for _, item := range plan.Items {
				if u := item.Resource.GetStreamRoute().GetUpstream(); u != nil {
					got += fmt.Sprintf("%s to %d nodes", u.Scheme, len(u.Nodes))
					if u.GetTls().GetVerify() {
						got += ", verified as " + u.Tls.Sni
					}
				}
			}
			if status := string(statusOf(plan)); got != c.want || !strings.Contains(status, c.says) {
				t.Errorf("got %q, want %q and a status with %q:\n%s", got, c.want, c.says, status)
			}
		})
	}
}
