//go:build cluster && linux

package test

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"
)

const (
	nginxGuide     = "../../docs/moving/from-ingress-nginx.md"
	ingressAddress = "{.status.loadBalancer.ingress[0].ip}"
)

// moveFromNginx runs the commands of the guide. The clients have moved to muster once it serves the class.
func (c release) moveFromNginx() {
	t, nginxChart := c.t, filepath.Join(c.dir, "ingress-nginx", "ingress-nginx")
	check(t, os.CopyFS(nginxChart, os.DirFS("testdata/ingress-nginx")))
	c.kubectl(t, "", "create", "ingress", "classless", "--rule", "classless.test/*=shop:80")
	must(t, "", "helm", "install", "ingress-nginx", nginxChart, "-n", "ingress-nginx", "--create-namespace")
	c.kubectl(t, "", "create", "ingress", "moved", "--class", "nginx", "--rule", "moved.test/*=shop:80")
	c.kubectl(t, "", "patch", "ingress/moved", "--subresource", "status", "-p", "status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}")
	plane := c.ready("envoy-default")[0]
	check(t, answered(plane, "moved.test/", "404"))

	page, err := os.ReadFile(nginxGuide)
	check(t, err)
	steps := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(strings.ReplaceAll(string(page), "\n   ", "\n"), -1)
	follow := func(step []string) {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", step[1])
		cmd.Dir = c.dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", step[1], err, out)
		}
	}
	follow(steps[0])
	answers(t, plane, "moved.test/", "200 OK")
	answers(t, plane, "classless.test/", "200 OK")
	c.barrier("before-takeover", "muster")
	check(t, holds(c.await(t, "ingress/moved", ingressAddress, "."), nil, "192.0.2.1"))

	whileServing(t, plane, []string{"moved.test/", "classless.test/"}, func() {
		for _, step := range steps[1:] {
			follow(step)
		}
		c.await(t, "ingress/moved", ingressAddress, c.await(t, "-n muster service/muster-envoy-default", "{.spec.clusterIP}", "."))
		// A new controller has no memory of a deleted class.
		c.kubectl(t, "", "delete", "pods", "-n", "muster", "-l", "app.kubernetes.io/component=ingress-default")
		c.barrier("after-takeover", "nginx")
	})

	// This is what cert-manager makes for an issuer with the class nginx.
	c.kubectl(t, "", "create", "service", "clusterip", "solver", "--tcp", "8089")
	c.kubectl(t, "", "create", "ingress", "solver", "--class", "nginx", "--rule", "moved.test/.well-known/acme-challenge/token=solver:8089")
	answers(t, plane, "moved.test/.well-known/acme-challenge/token", "503") // the solver, which has no pod
	req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+plane, nil)
	req.Host, req.Header["X-Forwarded-For"] = "moved.test", []string{"192.0.2.7"}
	if body, err := fetch(&http.Client{Timeout: time.Minute}, req); err != nil || strings.Contains(body, "192.0.2.7") {
		t.Errorf("the backend should not get the client's X-Forwarded-For: %s, %v", body, err)
	}
	c.kubectl(t, "", "delete", "ingress/classless", "ingress/moved", "ingress/solver", "ingressclass/nginx")
}

// barrier returns once the controller of a class has handled all that was written before.
func (c release) barrier(name, class string) {
	c.kubectl(c.t, "", "create", "ingress", name, "--class", class, "--rule", name+".test/*=shop:80")
	c.await(c.t, "ingress/"+name, ingressAddress, ".")
	c.kubectl(c.t, "", "delete", "ingress", name)
}

// secondRelease installs one with the same group id.
func (c release) secondRelease() {
	t := c.t
	c.helm("install internal " + chart + smallValues + quickStop + complete +
		" --set server.replicas=1,groups.default.ingressClass=internal,groups.default.service.annotations.scheme=internal")
	const planes = "-n muster pods -l app.kubernetes.io/component=envoy-default,app.kubernetes.io/instance=internal"
	public, internal := c.ready("envoy-default")[0], c.await(t, planes, "{.items[*].status.podIP}", ".")
	c.await(t, planes, "{.items[*].spec.containers[*].name}", "gateway")
	c.apply(t, gateway("web"), strings.Replace(gateway("lan"), "ClassName: muster", "ClassName: internal", 1),
		strings.Replace(httpRoute("both", "shop"), "{name: web}", "{name: web}, {name: lan}", 1),
		`{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: own}, spec: {controller: github.com/musterhq/muster/default}}`)
	c.kubectl(t, "", "create", "ingress", "payroll", "--class", "internal", "--rule", "payroll.test/*=shop:80")
	c.kubectl(t, "", "create", "ingress", "own", "--class", "own", "--rule", "own.test/*=shop:80")
	c.await(t, "httproute/both", `{.status.parents[*].conditions[?(@.type=="Programmed")].status}`, "True True")
	c.await(t, "events --field-selector involvedObject.kind=IngressClass", "{.items[*].message}", "only the oldest serves it, muster.muster.default")
	c.await(t, "-n muster services -l gateway.networking.k8s.io/gateway-name=lan", "{.items[*].metadata.annotations.scheme}", "internal")
	answers(t, internal, "payroll.test/", "200 OK")
	answers(t, public, "own.test/", "200 OK")

	versions := func() string {
		c.barrier("first", "muster")
		c.barrier("second", "internal")
		return c.kubectl(t, "", "get", "ingresses,gateways,httproutes,services", "-A", "-o", "jsonpath={.items[*].metadata.resourceVersion}")
	}
	if before, after := versions(), versions(); before != after {
		t.Errorf("the controllers do not come to rest: versions %s, then %s", before, after)
	}
	check(t, answered(public, "payroll.test/", "404"))
	check(t, answered(internal, "shop.test/", "404"))
	check(t, answered(internal, "own.test/", "404"))

	c.kubectl(t, "", "label", "ingressclass/own", "muster/installation=muster.internal.default")
	answers(t, internal, "own.test/", "200 OK")
	answers(t, public, "own.test/", "404")
	c.kubectl(t, "", "delete", "gateway/web", "gateway/lan", "httproute/both", "ingress/payroll", "ingress/own", "ingressclass/own")
	c.helm("uninstall internal")
}

// olderController starts one without the chart, a name or a label on its class.
func (c release) olderController() {
	t, plane := c.t, c.ready("envoy-default")[0]
	c.kubectl(t, "", "create", "namespace", "old")
	c.kubectl(t, "", "create", "service", "clusterip", "planes", "-n", "old", "--tcp", "80")
	c.write("old.key", "unused") // it needs no server to take its Lease
	old := c.start("old", "muster ingress -g default --kubeconfig admin.yaml --api-key-file old.key --addr 127.0.0.1:1 --namespace old --service planes")
	c.await(t, "-n old lease/muster-ingress-default", "{.metadata.annotations}", "planes")
	restart := func(barrier string) {
		c.kubectl(t, "", "delete", "pods", "-n", "muster", "-l", "app.kubernetes.io/component=ingress-default")
		c.barrier(barrier, "muster")
	}
	c.kubectl(t, "", "delete", "lease", "-n", "muster", "muster-ingress-default") // the release is now the younger one
	restart("younger")

	c.apply(t, `{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: old}, spec: {controller: github.com/musterhq/muster/default}}`)
	c.kubectl(t, "", "create", "ingress", "old", "--class", "old", "--rule", "old.test/*=shop:80")
	c.await(t, "events --field-selector involvedObject.name=old", "{.items[*].message}", "that with the Lease old/muster-ingress-default")
	c.barrier("beside", "muster")
	check(t, answered(plane, "old.test/", "404"))

	check(t, old.stop(os.Interrupt))
	c.kubectl(t, "", "delete", "lease", "-n", "old", "muster-ingress-default")
	restart("alone")
	answers(t, plane, "old.test/", "200 OK")
	c.kubectl(t, "", "delete", "ingress/old", "ingressclass/old")
}
