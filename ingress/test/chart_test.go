//go:build cluster && linux

package test

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"
)

func TestChart(t *testing.T) {
	const chart = "../../deploy/helm/muster"
	c := newCluster(t)
	c.kubelet = startKubelet(c)
	c.serveNames()
	c.start("manager", `kube-controller-manager --kubeconfig admin.yaml --leader-elect=false --secure-port 0
		--controllers deployment,replicaset,statefulset,job,endpointslice,garbagecollector`)
	c.apply(t, `{apiVersion: v1, kind: Namespace, metadata: {name: muster, labels: {pod-security.kubernetes.io/enforce: restricted}}}`)
	t.Setenv("XDG_CONFIG_HOME", c.dir)
	t.Setenv("XDG_CACHE_HOME", c.dir)
	helm := func(args string) string { return must(t, "", "helm", strings.Fields(args+" -n muster")...) }
	pod := func(component string) string {
		return c.await(t, "-n muster endpointslices -l kubernetes.io/service-name=muster-"+component, "{.items[0].endpoints[?(@.conditions.ready==true)].addresses[0]}", ".")
	}
	muster := func(args, want string) {
		t.Helper()
		eventually(t, "muster "+args+" says "+want, func() error {
			got, err := run("", "muster", append(strings.Fields(args), "--addr", strings.ReplaceAll(pod("admin"), " ", ","))...)
			return holds(strings.Join(strings.Fields(got), " "), err, want)
		})
	}
	serves := func() {
		t.Helper()
		eventually(t, "an Envoy serves the Ingress", func() error { return answered(strings.Fields(pod("envoy-default"))[0], "shop.test/", "200 OK") })
	}

	t.Log("The API server accepts the other values, too.")
	other := helm("template other " + chart + " -f " + chart + "/ci/other-values.yaml --set certManager.enabled=false")
	c.kubectl(t, other, "create", "--dry-run=server", "--validate=strict", "-f", "-")

	t.Log("From an empty cluster to a served request.")
	helm("install muster " + chart + ` --wait --set image=muster,controller.replicas=1,groupDefaults.replicas=1,groupDefaults.service.type=ClusterIP
		--set-json server={"settings":{"min_free_bytes":100000000},"oidc":{"issuer":"http://127.0.0.1:5556","client_id":"muster"}}`)
	c.kubectl(t, "", "create", "-f", "testdata/shop.yaml")
	c.kubectl(t, "", "create", "ingress", "shop", "--class", "muster", "--rule", "shop.test/*=shop:80")
	c.await(t, "-n muster jobs", "{.items[0].status.succeeded}", "1")
	serves()
	c.await(t, "gatewayclass/muster", `{.status.conditions[?(@.type=="Accepted")].status}`, "True")
	ca, err := c.secret(t.Context(), "muster", "muster-authority", "tls.crt")
	check(t, err)
	c.write("ca.pem", ca)
	key, err := c.secret(t.Context(), "muster", "muster-keys", "api-key")
	check(t, err)
	t.Setenv("MUSTER_CA_FILE", filepath.Join(c.dir, "ca.pem"))
	t.Setenv("MUSTER_API_KEY", key)
	muster("cluster status -o json", `"voters": 3`)
	muster("dp status --state synced", "muster-envoy-default-")

	t.Log("The group's image tag rolls the Envoys.")
	muster("group update default --image-tag v1.37.0", "updated")
	muster("dp status --state synced", "envoy/1.37.0")
	serves()

	t.Log("All servers come back at other addresses, and an upgrade adds a group and keeps keys and tag.")
	servers := func(args string) string {
		return c.kubectl(t, "", strings.Fields(args+" pods -n muster -l app.kubernetes.io/component=server")...)
	}
	const uids = "get -o jsonpath={.items[*].metadata.uid}"
	old := strings.Fields(servers(uids))
	servers("delete --wait=false") // kubectl may wait for ever for a pod that has come back under its name
	for _, uid := range old {
		eventually(t, "the servers are replaced", func() error {
			if strings.Contains(servers(uids), uid) {
				return errors.New("an old pod is still there")
			}
			return nil
		})
	}
	helm("upgrade muster " + chart + " --reuse-values --set groups.files.concurrency=1")
	muster("dp status -g files --state synced", "envoy/1.40.0")
	pod("envoy-files") // is ready without a route
	muster("group get default", "v1.37.0")
	const image = "{.spec.template.spec.containers[0].image} {.metadata.generation}"
	c.await(t, "-n muster deployment/muster-envoy-default", image, "v1.37.0 2")

	t.Log("Another tag in the values becomes the group's.")
	helm("upgrade muster " + chart + " --reuse-values --set groups.files.imageTag=v1.37.0")
	muster("group get files", "v1.37.0")
}
