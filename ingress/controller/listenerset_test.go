package controller

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/musterhq/muster/ingress/translate"
)

// httpsHost is one way to serve a host over HTTPS: the kinds of its objects, each with its spec for a name.
type httpsHost map[string]string

func byIngress() httpsHost {
	return httpsHost{"Ingress": `{ingressClassName: muster, tls: [{hosts: [%[1]s.test], secretName: tls}],
  rules: [{host: %[1]s.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}`}
}

func byListenerSet() httpsHost {
	return httpsHost{
		"ListenerSet": `{parentRef: {name: web, namespace: muster},
  listeners: [{name: https, port: 443, protocol: HTTPS, hostname: %s.test, tls: {certificateRefs: [{name: tls}]}}]}`,
		"HTTPRoute": `{parentRefs: [{kind: ListenerSet, name: %s}], rules: [{backendRefs: [{name: web, port: 80}]}]}`,
	}
}

// informHost passes on the objects of a host, in a namespace of its name, with the status that they were last given.
func (r *rig) informHost(way httpsHost, name string) {
	for kind, spec := range way {
		objectName := map[bool]string{true: "route-"}[kind == "HTTPRoute"] + name
		r.informWithStatus(kind, name, objectName, fmt.Sprintf(spec, name))
	}
}

func (r *rig) informWithStatus(kind, namespace, name, spec string) {
	status, err := json.Marshal(r.kube.statuses[name])
	r.check(err)
	r.inform(fmt.Sprintf(`{kind: %s, metadata: {namespace: %s, name: %s, generation: 1}, spec: %s, status: %s}`, kind, namespace, name, spec, status))
}

// oneMoreHost returns a function that takes one more HTTPS host beside others from its events to those for its status, and one that
// removes it again.
func oneMoreHost(t testing.TB, way httpsHost, others int) (add, remove func()) {
	r := newRig(t, Config{})
	r.inform(`{kind: GatewayClass, metadata: {name: class, generation: 1}, spec: {controllerName: github.com/musterhq/muster/edge}}`)
	gateway := func() {
		r.informWithStatus("Gateway", "muster", "web",
			`{gatewayClassName: class, allowedListeners: {namespaces: {from: All}}, listeners: [{name: http, port: 80, protocol: HTTP}]}`)
	}
	r.namespace("more")
	for round := range 2 { // the second brings the status
		gateway()
		for n := range others {
			if round == 0 {
				r.namespace(fmt.Sprint("h", n))
			}
			r.informHost(way, fmt.Sprint("h", n))
		}
		r.work()
	}
	add = func() {
		objects := len(r.server.resources)
		r.informHost(way, "more")
		r.work()
		if len(r.server.resources) < objects+2 || r.kube.statuses["more"] == nil {
			t.Fatalf("the host is not served: %v", r.kube.events)
		}
		r.informHost(way, "more")
		r.work()
	}
	return add, func() {
		for kind := range way {
			for _, name := range []string{"more", "route-more"} {
				delete(r.kube.statuses, name)
				r.watcher.set(translate.Kind{Name: kind}, &metav1.ObjectMeta{Namespace: "more", Name: name}, nil)
			}
		}
		r.work()
	}
}

// BenchmarkOneMoreHTTPSHost alternates between both ways, so that their ratio holds on a busy machine.
func BenchmarkOneMoreHTTPSHost(b *testing.B) {
	for _, others := range []int{250, 2500} {
		b.Run(fmt.Sprint(others), func(b *testing.B) {
			var add, remove [2]func()
			var spent [2]time.Duration
			for i, way := range []httpsHost{byIngress(), byListenerSet()} {
				add[i], remove[i] = oneMoreHost(b, way, others)
			}
			for b.Loop() {
				for i := range spent {
					start := time.Now()
					add[i]()
					spent[i] += time.Since(start)
					remove[i]()
				}
			}
			b.ReportMetric(float64(spent[0].Microseconds())/float64(b.N), "µs/Ingress")
			b.ReportMetric(float64(spent[1].Microseconds())/float64(b.N), "µs/ListenerSet")
		})
	}
}
