package controller

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// entries counts the entries of the maps and slices that can be reached through the controller's own types, by field.
func entries(v reflect.Value, field string, seen map[uintptr]bool, counts map[string]int) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() && !seen[v.Pointer()] {
			seen[v.Pointer()] = true
			entries(v.Elem(), field, seen, counts)
		}
	case reflect.Struct:
		for i := 0; i < v.NumField() && strings.Contains(v.Type().PkgPath(), "/ingress/"); i++ {
			entries(v.Field(i), v.Type().Name()+"."+v.Type().Field(i).Name, seen, counts)
		}
	case reflect.Map:
		counts[field] += v.Len()
		for _, value := range v.Seq2() {
			entries(value, field, seen, counts)
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Uint8 {
			counts[field] += v.Len()
			for i := range v.Len() {
				entries(v.Index(i), field, seen, counts)
			}
		}
	default:
	}
}

func TestLeader_KeepsNothingOfNamesThatAreGone(t *testing.T) {
	r := newRig(t, Config{})
	r.inform(`{kind: GatewayClass, metadata: {name: muster}, spec: {controllerName: github.com/musterhq/muster/edge}}`)
	manifests := func(n string) map[[2]string]string {
		return map[[2]string]string{
			{"Ingress", "in"}: ingress(n, "in", n+".tls.test", "/", "nginx.ingress.kubernetes.io/enable-cors: 'true'", ""),
			{"EndpointSlice", "web-1"}: fmt.Sprintf(`{kind: EndpointSlice, metadata: {namespace: %s, name: web-1, labels: {kubernetes.io/service-name: web}},
  addressType: IPv4, ports: [{port: 8080}], endpoints: [{addresses: [10.0.0.1]}]}`, n),
			{"Gateway", "gw"}: fmt.Sprintf(`{kind: Gateway, metadata: {namespace: %s, name: gw}, spec: {gatewayClassName: muster,
  listeners: [{name: http, port: 80, protocol: HTTP, hostname: %[1]s.test}]}}`, n),
			{"HTTPRoute", "route"}: fmt.Sprintf(`{kind: HTTPRoute, metadata: {namespace: %s, name: route}, spec: {parentRefs: [{name: gw}],
  rules: [{backendRefs: [{name: web, port: 80}]}]}}`, n),
			{"ApisixConsumer", "ann"}: fmt.Sprintf(`{kind: ApisixConsumer, metadata: {namespace: %s, name: ann}, spec: {ingressClassName: muster,
  authParameter: {keyAuth: {value: {key: %[1]s}}}}}`, n),
			{"Secret", "tls"}: "", {"Service", "web"}: "",
		}
	}
	// The names come in one state of the servers, and go in another.
	states := []func(){
		func() {},
		func() { r.server.down = true },
		func() { r.server.readOnly = true },
		func() { r.server.quota = 1 },
		func() {
			r.server.refuses = func(put *musterv1.Resource) string { return map[bool]string{true: "route.uris"}[put.GetRoute() != nil] }
		},
	}
	round := func(state func()) {
		r.server.down, r.server.readOnly, r.server.quota, r.server.refuses = false, false, 0, func(*musterv1.Resource) string { return "" }
		state()
		_ = r.round(t.Context(), true) // some states fail it
		_, _ = r.reporter.round(t.Context())
	}
	names := 0
	churn := func() map[string]int {
		for _, coming := range states {
			for _, going := range states {
				names++
				namespace := fmt.Sprint("n", names)
				r.namespace(namespace)
				for _, manifest := range manifests(namespace) {
					if manifest != "" {
						r.inform(manifest)
					}
				}
				round(coming)
				for object := range manifests(namespace) {
					r.watcher.set(translate.Kind{Name: object[0]}, &metav1.ObjectMeta{Namespace: namespace, Name: object[1]}, nil)
				}
				round(going)
				round(states[0])
			}
		}
		counts := map[string]int{}
		entries(reflect.ValueOf(r.leader), "", map[uintptr]bool{}, counts)
		return counts
	}
	first, second := churn(), churn()
	if r.server.commits < 2*names || len(first) < 20 {
		t.Fatalf("%d commits, and %d fields are counted", r.server.commits, len(first))
	}
	for field, n := range second {
		if n > first[field] {
			t.Errorf("%s grew from %d to %d entries", field, first[field], n)
		}
	}
}
