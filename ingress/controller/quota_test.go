package controller

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func hostsIn(resources map[resource.Key]*musterv1.Resource) (n int) {
	for _, r := range resources {
		if r.GetRoute().GetPriority() >= 0 {
			n += len(r.GetRoute().GetHosts())
		}
	}
	return n
}

func TestLeader_ANamespaceThatDoesNotFitHoldsUpNoOther(t *testing.T) {
	const guard = "nginx.ingress.kubernetes.io/whitelist-source-range: 10.0.0.0/8"
	put := func(namespace, name, path, annotations string) func(*rig) {
		manifest := ingress(namespace, name, name+".test", path, annotations, "")
		return func(r *rig) {
			r.inform(strings.Replace(manifest, "generation: 1", fmt.Sprint("generation: ", len(path)), 1))
		}
	}
	remove := func(namespace, name string) func(*rig) {
		return func(r *rig) {
			r.watcher.set(translate.Kind{Name: "Ingress"}, &metav1.ObjectMeta{Namespace: namespace, Name: name}, nil)
		}
	}
	for name, c := range map[string]struct {
		change      func(*rig)
		want, after string
		warned      string
	}{
		"another namespace adds":    {put("b", "new", "/", ""), "a.test, b.test, new.test", "a.test, b.test, new.test", ""},
		"another namespace removes": {remove("b", "b"), "a.test", "a.test", ""},
		"another namespace guards":  {put("b", "b", "/", guard), "a.test, b.test", "a.test, b.test", ""},
		"a larger change fits": {
			put("b", "b", "/", "nginx.ingress.kubernetes.io/auth-url: 'http://auth.test/"+strings.Repeat("x", 1<<15)+"'"), "a.test, b.test", "a.test, b.test", "",
		},
		"its own change waits":            {put("a", "a", "/p", ""), "a.test, b.test", "a.test, b.test", "a"},
		"its own removal waits":           {remove("a", "a"), "a.test, b.test", "b.test", ""},
		"its own guard closes":            {put("a", "a", "/", guard), "a.test closed, b.test", "a.test, b.test", "a"},
		"also if the route gets a new id": {put("a", "a", "/p", guard), "a.test closed, b.test", "a.test, b.test", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, Config{})
				r.server.quota = 4
				for _, namespace := range []string{"a", "b"} {
					r.namespace(namespace)
					put(namespace, namespace, "/", "")(r)
				}
				r.check(r.probeOnce(t.Context()))
				r.work()
				r.inform(`{kind: ApisixRoute, metadata: {namespace: a, name: huge}, spec: {ingressClassName: muster,
  http: [{name: r, match: {hosts: [z.test, z1.test, z2.test, z3.test], paths: [/*]}, backends: [{serviceName: web, servicePort: 80}]}]}}`)
				r.work()
				c.change(r)
				for range 2 { // a retry changes nothing
					r.work()
					if got := r.routes(); got != c.want || !strings.Contains(fmt.Sprint(r.Unready()), "[a]") {
						t.Fatalf("got %s, want %s; readiness: %v", got, c.want, r.Unready())
					}
					time.Sleep(2 * quotaPeriod)
				}
				for key, item := range r.plan.Items {
					if item.Owners[0].Namespace == "b" && r.group.digests[key] != item.Digest {
						t.Errorf("%s was not written", key)
					}
				}
				if !strings.Contains(fmt.Sprint(r.kube.statuses["huge"]), "over quota") ||
					strings.Contains(r.kube.events["a"], "over quota") != (c.warned == "a") || strings.Contains(r.kube.events["b"], "over quota") {
					t.Errorf("Events %v, status %v", r.kube.events, r.kube.statuses)
				}

				for i, namespace := range []string{"a", "b"} {
					commits, address := r.server.commits, fmt.Sprint("10.0.0.", 7+i)
					r.inform(fmt.Sprintf(`{kind: EndpointSlice, metadata: {namespace: %s, name: web, labels: {kubernetes.io/service-name: web}},
  addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: [%s]}]}`, namespace, address))
					r.work()
					follows := strings.Contains(fmt.Sprint(r.server.resources), address) || strings.Contains(name, "remov")
					if !follows || (namespace == "b" && r.server.commits > commits+1) || r.routes() != c.want || r.Ready() {
						t.Errorf("after new endpoints in %s and %d commits: %s", namespace, r.server.commits-commits, r.routes())
					}
				}

				r.server.quota = 0
				time.Sleep(2 * quotaPeriod)
				r.work()
				if r.routes() != c.after+", z.test" || !r.Ready() || len(r.refused) > 0 {
					t.Errorf("without a quota: %s; readiness: %v; refused: %v", r.routes(), r.Unready(), r.refused)
				}
			})
		})
	}
}
