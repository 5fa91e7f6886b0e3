package translate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/ingress/translate"
)

const edge = translate.ControllerPrefix + "edge"

// chartLabels returns those of a release in the namespace muster, from the chart or from an older one.
func chartLabels(release, component string, older bool) string {
	labels := "app.kubernetes.io/name: muster, app.kubernetes.io/component: " + component + "-edge, app.kubernetes.io/instance: " + release
	if older {
		return labels
	}
	return labels + ", muster/installation: muster." + release + ".edge"
}

// class returns an IngressClass and a GatewayClass with an Ingress and a Gateway, all of one name.
func class(name string, minute int, labels string) string {
	return fmt.Sprintf(`- {kind: IngressClass, metadata: {name: %s, creationTimestamp: "2026-01-01T00:%02d:00Z", labels: {%s}}, spec: {controller: %s}}
- {kind: GatewayClass, metadata: {name: %[1]s, creationTimestamp: "2026-01-01T00:%02[2]d:00Z", labels: {%[3]s}}, spec: {controllerName: %[4]s}}
- {kind: Gateway, metadata: {namespace: shop, name: %[1]s}, spec: {gatewayClassName: %[1]s, listeners: [{name: http, port: 80, protocol: HTTP}]}}
`, name, minute, labels, edge) + strings.Replace(ingress("shop/"+name, 1, name+".test/"), "ClassName: muster", "ClassName: "+name, 1)
}

// release returns the classes of a release, with their objects, and the Service of its data planes.
func release(name string, minute int, older bool) string {
	return class(name, minute, chartLabels(name, "ingress", older)) +
		fmt.Sprintf("- {kind: Service, metadata: {namespace: muster, name: %s-envoy-edge, labels: {%s}}, spec: {type: LoadBalancer}}\n", name, chartLabels(name, "envoy", older))
}

// planOf returns the plan of a release's controller. An older chart does not name the installation.
func planOf(release string, older bool, objects string) *translate.Plan {
	o := options()
	o.Controller, o.Service.Name = edge, release+"-envoy-edge"
	if !older {
		o.Installation = "muster." + release + ".edge"
	}
	return translate.Translate(load("- {kind: Service, metadata: {namespace: shop, name: web}, spec: {ports: [{port: 80}]}}\n"+objects), o, nil)
}

// reported returns the names of the objects of a kind that have a report, with "!" after those with warnings.
func reported(plan *translate.Plan, kind string) string {
	var names []string
	for key, report := range plan.Reports {
		if key.Kind == kind {
			names = append(names, key.Name+strings.Repeat("!", min(1, len(report.Warnings))))
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestTranslate_InstallationsServeOnlyTheirClasses(t *testing.T) {
	two := release("a", 2, false) + release("b", 3, false)
	for _, c := range []struct {
		name, objects string
		// older says that the controllers' chart passes no name.
		older bool
		// a and b are the classes that these serve, and warned those with an Event from a.
		a, b, warned string
	}{
		{name: "two releases", objects: two, a: "a", b: "b"},
		{name: "one is upgraded", objects: release("a", 2, false) + release("b", 3, true), a: "a", b: "b", warned: "b!"},
		{name: "the controllers are upgraded before the classes", objects: release("a", 2, true) + release("b", 3, true), a: "a", b: "b", warned: "b!"},
		{name: "only the image is upgraded", objects: release("a", 2, true) + release("b", 3, true), older: true, a: "a", b: "b", warned: "b!"},
		{name: "the Services are gone", objects: class("a", 2, chartLabels("a", "ingress", true)) + class("b", 3, chartLabels("b", "ingress", true)), older: true, a: "a", b: "b", warned: "b!"},
		{
			name: "Argo CD has replaced the release in the labels", older: true, a: "a", b: "b", warned: "b!",
			objects: strings.ReplaceAll(release("a", 2, true)+release("b", 3, true), "instance: ", "instance: app-"),
		},
		{name: "a hand-made class beside one", objects: release("a", 2, false) + class("own", 1, ""), a: "a own"},
		{
			name: "with the usual labels", a: "a own",
			objects: release("a", 2, false) + class("own", 1, "app.kubernetes.io/name: muster, app.kubernetes.io/component: controller, app.kubernetes.io/instance: prod"),
		},
		{name: "labelled before the chart is upgraded", objects: release("a", 2, true) + class("own", 1, "muster/installation: muster.a.edge"), older: true, a: "a own"},
		{name: "beside two", objects: two + class("own", 1, ""), a: "a own", b: "b", warned: "own!"},
		{name: "beside two, of which b is older", objects: release("a", 4, false) + release("b", 3, true) + class("own", 5, ""), a: "a", b: "b own", warned: "b! own!"},
		{name: "with a label", objects: two + class("own", 1, "muster/installation: muster.b.edge"), a: "a", b: "b own"},
		{
			name: "an old class does not make its installation the oldest", a: "a other", b: "b own", warned: "other!",
			objects: two + class("own", 1, "muster/installation: muster.b.edge") + class("other", 1, ""),
		},
		{name: "a misspelt label", objects: two + class("own", 1, "muster/installation: muster.c.edge"), a: "a", b: "b", warned: "own!"},
	} {
		for name, want := range map[string]string{"a": c.a, "b": c.b} {
			plan := planOf(name, c.older, c.objects)
			if ingresses, gateways := reported(plan, "Ingress"), reported(plan, "Gateway"); ingresses != want || gateways != want {
				t.Errorf("%s: %s serves the Ingresses %q and the Gateways %q, want %q", c.name, name, ingresses, gateways, want)
			}
			if warned := reported(plan, "IngressClass"); name == "a" && warned != c.warned {
				t.Errorf("%s: Events for %q, want %q", c.name, warned, c.warned)
			}
			for key, report := range plan.Reports {
				status := report.Status(translate.Status{}, translate.Delivery{}, time.Time{})
				if key.Kind == "GatewayClass" && (len(status.Conditions) > 0) != slices.Contains(strings.Fields(want), key.Name) {
					t.Errorf("%s: %s gives %s the conditions %v", c.name, name, key, status.Conditions)
				}
			}
		}
	}
}

func TestTranslate_AControllerWithoutTheChartKeepsItsClassBesideYoungerOnes(t *testing.T) {
	for _, c := range []struct{ name, installation, others, want string }{
		{"a younger release", "", release("a", 6, false), "own"},
		{"an older release", "", release("a", 4, false), ""},
		{"named, beside a younger release", "first", release("a", 6, false), "own"},
		{"named, and an old class is given to another", "first", class("other", 1, "muster/installation: second"), "own"},
		{"an old class is given to a younger release", "", release("a", 6, false) + class("other", 1, "muster/installation: muster.a.edge"), "own"},
	} {
		o := options()
		o.Controller, o.Installation, o.Service.Name = edge, c.installation, "planes"
		o.Since = time.Date(2026, 1, 1, 0, 5, 0, 0, time.UTC)
		plan := translate.Translate(load(c.others+class("own", 1, "")), o, nil)
		if served, warned := reported(plan, "Gateway"), reported(plan, "IngressClass"); served != c.want || !strings.Contains(warned, "own!") {
			t.Errorf("%s: it serves %q, with Events for %q", c.name, served, warned)
		}
	}
}

func TestTranslate_AReleaseLeavesClassesWithoutALabelToItsPredecessor(t *testing.T) {
	o := options()
	o.Controller, o.Installation, o.Service.Name, o.Predecessor = edge, "muster.a.edge", "a-envoy-edge", "old/muster-ingress-edge"
	plan := translate.Translate(load(release("a", 2, false)+class("own", 1, "")+class("given", 1, "muster/installation: muster.a.edge")), o, nil)
	if served, warned := reported(plan, "Gateway"), reported(plan, "IngressClass"); served != "a given" || warned != "own!" {
		t.Fatalf("it serves %q, with Events for %q", served, warned)
	}
	if warnings := plan.Reports[translate.Key{Kind: "IngressClass", Name: "own"}].Warnings; !strings.Contains(fmt.Sprint(warnings), o.Predecessor) {
		t.Errorf("the Event does not name the Lease: %v", warnings)
	}
}

func TestTranslate_OnlyTheOldestDefaultClassCounts(t *testing.T) {
	objects := strings.ReplaceAll(release("a", 3, false)+release("b", 2, false), "IngressClass, metadata: {", "IngressClass, metadata: {annotations: {ingressclass.kubernetes.io/is-default-class: 'true'}, ") +
		strings.Replace(ingress("shop/plain", 1, "plain.test/"), "ingressClassName: muster,", "", 1)
	if a, b := reported(planOf("a", false, objects), "Ingress"), reported(planOf("b", false, objects), "Ingress"); a != "a" || b != "b plain" {
		t.Errorf("a serves %q, and b %q", a, b)
	}
}

func TestTranslate_ALabelledClassOfAnotherProductIsServedWithoutStatus(t *testing.T) {
	for controller, want := range map[string]string{"k8s.io/ingress-nginx": "a nginx", translate.ControllerPrefix + "other": "a"} {
		objects := release("a", 2, false) + release("b", 3, false) + strings.ReplaceAll(class("nginx", 1, "muster/installation: muster.a.edge"), edge, controller)
		plan := planOf("a", false, objects)
		if got, gateways, b := reported(plan, "Ingress"), reported(plan, "Gateway"), reported(planOf("b", false, objects), "Ingress"); got != want || gateways != "a" || b != "b" {
			t.Errorf("%s: a serves the Ingresses %q and the Gateways %q, and b the Ingresses %q", controller, got, gateways, b)
		}
		var old translate.Status
		old.LoadBalancer.Ingress = []translate.Address{{IP: "192.0.2.1"}}
		report := plan.Reports[translate.Key{Kind: "Ingress", Namespace: "shop", Name: "nginx"}]
		if report != nil && !slices.Equal(report.Status(old, translate.Delivery{}, time.Time{}).LoadBalancer.Ingress, old.LoadBalancer.Ingress) {
			t.Errorf("%s: the address is replaced", controller)
		}
	}
}

func TestReport_KeepsTheEntriesOfOtherInstallations(t *testing.T) {
	objects := release("a", 2, false) + release("b", 3, false) +
		strings.ReplaceAll(class("nginx", 1, "muster/installation: muster.a.edge"), edge, "k8s.io/ingress-nginx") +
		policy("BackendTrafficPolicy", "shop/retries", 1, "Service/web", "retries: 1") +
		`- {kind: BackendTLSPolicy, metadata: {namespace: shop, name: tls}, spec: {targetRefs: [{group: "", kind: Service, name: web}], validation: {hostname: web.test}}}
- {kind: HTTPRoute, metadata: {namespace: shop, name: both}, spec: {parentRefs: [{name: a}, {name: b}], rules: [{backendRefs: [{name: web, port: 80}]}]}}
`
	plans := []*translate.Plan{planOf("a", false, objects), planOf("b", false, objects)}
	for key, want := range map[translate.Key]int{
		{Kind: "HTTPRoute", Namespace: "shop", Name: "both"}:               2,
		{Kind: "BackendTLSPolicy", Namespace: "shop", Name: "tls"}:         2,
		{Kind: "BackendTrafficPolicy", Namespace: "shop", Name: "retries"}: 5, // also at the three IngressClasses
	} {
		var status translate.Status
		for turn := range 4 {
			status = plans[turn%2].Reports[key].Status(status, translate.Delivery{}, time.Time{})
			if got := len(status.Parents) + len(status.Ancestors); turn > 0 && got != want {
				t.Errorf("%s has %d entries after turn %d, want %d", key, got, turn, want)
			}
		}
	}
}

func TestTranslate_NoInstallationDeletesAnothersLoadBalancer(t *testing.T) {
	two := release("a", 2, false) + release("b", 3, false)
	name := planOf("b", false, two).Services[translate.Key{Kind: "Gateway", Namespace: "shop", Name: "b"}].Name
	service := func(name, maker string) string {
		return fmt.Sprintf(`- {kind: Service, metadata: {namespace: muster, name: %s, annotations: {muster/controller: %s}, ownerReferences: [{kind: Service, name: %s-envoy-edge}]}}
`, name, edge, maker)
	}
	elsewhere := strings.Replace(two, "namespace: muster, name: b-envoy", "namespace: other, name: b-envoy", 1)
	for _, c := range []struct {
		name, objects string
		deleted       []string
	}{
		{"b's", two + service(name, "b"), nil},
		{"b's, whose Gateway is gone", two + service("gateway-gone", "b"), nil},
		{"a's, whose Gateway is gone", two + service("gateway-gone", "a"), []string{"gateway-gone"}},
		{"one that a made for b's Gateway, and b takes over", two + service(name, "a"), nil},
		{"the same, but b has another namespace", elsewhere + service(name, "a"), []string{name}},
	} {
		if got := planOf("a", false, c.objects).Obsolete; !slices.Equal(got, c.deleted) {
			t.Errorf("%s: a deletes %v, want %v", c.name, got, c.deleted)
		}
	}
	taken := planOf("b", false, two+service(name, "a")).Services[translate.Key{Kind: "Gateway", Namespace: "shop", Name: "b"}]
	if taken.Name != name || taken.OwnerReferences[0].Name != "b-envoy-edge" {
		t.Errorf("b writes %v", taken.ObjectMeta)
	}
}
