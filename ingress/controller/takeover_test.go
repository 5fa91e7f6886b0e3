package controller

import (
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/closed"
)

func TestLeader_UninstallingAnotherControllerOpensNothing(t *testing.T) {
	const (
		class     = `{kind: IngressClass, metadata: {name: muster, %s}, spec: {controller: github.com/musterhq/muster/edge}}`
		configMap = `{kind: ConfigMap, metadata: {namespace: ingress-nginx, name: ingress-nginx-controller}, data: {%s}}`
		plugin    = `{kind: KongClusterPlugin, metadata: {name: keys, labels: {%s}, annotations: {kubernetes.io/ingress.class: muster}}, plugin: key-auth}`
	)
	for _, c := range []struct {
		key               translate.Key
		guarding, emptied string
	}{
		{
			translate.Key{Kind: "ConfigMap", Namespace: "ingress-nginx", Name: "ingress-nginx-controller"},
			fmt.Sprintf(configMap, "whitelist-source-range: 10.0.0.0/8"), fmt.Sprintf(configMap, ""),
		},
		{translate.Key{Kind: "KongClusterPlugin", Name: "keys"}, fmt.Sprintf(plugin, `global: "true"`), fmt.Sprintf(plugin, "")},
	} {
		t.Run(c.key.Kind, func(t *testing.T) {
			var r *rig
			restart := func(classMeta string) {
				before := r
				r = newRig(t, Config{})
				if before != nil {
					*r.server = *before.server
				}
				r.inform(fmt.Sprintf(class, classMeta))
				r.namespace("shop")
				r.inform(ingress("shop", "web", "web.tls.test", "/", "", ""))
			}
			remove := func() {
				r.watcher.set(translate.Kind{Name: c.key.Kind}, &metav1.ObjectMeta{Namespace: c.key.Namespace, Name: c.key.Name}, nil)
			}
			expect := func(when string, want bool) {
				t.Helper()
				r.work()
				var isClosed, isRecorded bool
				for key, stored := range r.server.resources {
					isClosed, isRecorded = isClosed || closed.Is(stored.GetService().GetPlugins()), isRecorded || translate.IsRecord(key)
				}
				if isClosed != want || isRecorded != want {
					t.Fatalf("%s: closed is %t and recorded %t, want %t", when, isClosed, isRecorded, want)
				}
			}
			const ofRelease = "labels: {app.kubernetes.io/instance: ingress-nginx}"
			restart(ofRelease)
			r.inform(c.guarding)
			expect("with the guard", true)
			r.inform(fmt.Sprintf(class, ""))
			expect("after the class lost its labels", true)
			remove()
			expect("after the deletion", true)
			if event := r.kube.events["web"]; !strings.Contains(event, "muster/forget-deleted-guards=true") {
				t.Errorf("the Events do not say how to open the Ingress: %s", event)
			}

			restart("")
			r.server.down = true
			if r.round(t.Context(), true) == nil {
				t.Fatal("the server is not down")
			}
			r.server.down = false
			expect("with a leader that never saw the guard", true)
			r.inform(c.emptied)
			expect("after the guard left its object", false)
			remove()
			expect("after the deletion of that object", false)

			restart(ofRelease)
			r.inform(c.guarding)
			expect("with the guard again", true)
			r.inform(fmt.Sprintf(class, `annotations: {muster/forget-deleted-guards: "true"}`))
			expect("with the annotation, while the object exists", true)
			remove()
			expect("with the annotation", false)
		})
	}
}
