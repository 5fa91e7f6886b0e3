package convert_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestOutcomes_NothingThatWasSkippedCountsAsExact(t *testing.T) {
	object := func(kind, name, spec string) string {
		return "--- {apiVersion: apisix.apache.org/v2, kind: " + kind + ", metadata: {name: " + name + "}, spec: {" + spec + "}}\n"
	}
	rules := object("ApisixRoute", "r", `http: [{name: a, match: {paths: [/a]}, backends: [{serviceName: a, servicePort: 80}]},
  {name: b, match: {paths: [/b]}, backends: [{serviceName: b, servicePort: 80}], plugin_config_name: b}]`)
	routes := rules + object("ApisixPluginConfig", "b", "")
	const (
		ingress = "--- {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: i, annotations: {k8s.apisix.apache.org/plugin-config-name: b}}, " +
			"spec: {defaultBackend: {service: {name: a, port: {number: 80}}}}}\n"
		kong = `{_format_version: "3.0", services: [{name: s, url: "http://s", routes: [{name: a, paths: [/a]}]}], `
	)
	for _, c := range []struct{ name, text, want string }{
		{"nothing", routes, "exact exact"},
		{"an object of another tool", routes + "--- {apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: c}}", "exact exact"},
		{"a field of an ApisixUpstream", routes + object("ApisixUpstream", "a", "discovery: {type: dns}"), "changed exact"},
		{"a plugin of a plugin config", rules + object("ApisixPluginConfig", "b", "plugins: [{name: gzip}]"), "exact changed"},
		{"a guard of a plugin config", rules + object("ApisixPluginConfig", "b", "plugins: [{name: key-auth}]"), "exact closed"},
		{"the same for an Ingress", ingress + object("ApisixPluginConfig", "b", "plugins: [{name: gzip}]"), "changed"},
		{"a global plugin", routes + object("ApisixGlobalRule", "g", "plugins: [{name: gzip}]"), "changed changed"},
		{"a plugin of a GatewayProxy", routes + object("GatewayProxy", "g", "plugins: [{name: gzip, enabled: true}]"), "changed changed"},
		{"a policy that restricts nobody", routes + "--- {apiVersion: x.io/v1, kind: HealthCheckPolicy, metadata: {name: p}, spec: {targetRef: {kind: Service, name: b}}}", "exact changed"},
		{"a setting of ingress-nginx", ingress + object("ApisixPluginConfig", "b", "") + "--- {apiVersion: v1, kind: ConfigMap, metadata: {name: ingress-nginx-controller}, data: {use-gzip: 'true'}}", "changed"},
		{"nothing of Kong", kong + "}", "exact"},
		{"a global plugin of Kong", kong + "plugins: [{name: datadog}]}", "changed"},
	} {
		result, err := convert.Files([]convert.File{{Name: "all.yaml", Data: []byte(c.text)}}, convert.Options{Plugins: lacking{"gzip", "key-auth"}, OldKong: true})
		if err != nil {
			t.Fatal(err)
		}
		var states []string
		for _, o := range result.Outcomes() {
			if o.Key.Kind == musterv1.Kind_KIND_ROUTE {
				states = append(states, fmt.Sprint(o.State))
			}
		}
		if got := strings.Join(states, " "); got != c.want {
			t.Errorf("%s is skipped: the routes are %s, want %s\n%v", c.name, got, c.want, result.Problems)
		}
	}
}
