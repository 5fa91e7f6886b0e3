//go:build cluster && linux

package test

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"
)

const (
	programmed      = `{.status.conditions[?(@.type=="Programmed")]}`
	routeProgrammed = `{.status.parents[0].conditions[?(@.type=="Programmed")]}`
)

func gateway(name string) string {
	return `{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: ` + name + `},
  spec: {gatewayClassName: muster, listeners: [{name: http, port: 80, protocol: HTTP}]}}`
}

// httpRoute leads the host NAME.test at the Gateway web to a Service.
func httpRoute(name, service string, filters ...string) string {
	return fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: %s},
  spec: {parentRefs: [{name: web}], hostnames: [%[1]s.test], rules: [{backendRefs: [{name: %s, port: 80}], filters: [%s]}]}}`, name, service, strings.Join(filters, ","))
}

// shop is a cluster with the Service shop behind the Gateway web.
type shop struct {
	*cluster
	address string
}

func newShop(t *testing.T) *shop {
	c := &shop{cluster: newCluster(t)}
	c.install()
	c.kubectl(t, "", "create", "-f", "testdata/shop.yaml")
	c.apply(t, gateway("web"), httpRoute("shop", "shop"))
	c.await(t, "gateway/web", programmed, "True")
	c.await(t, "deployment/shop", "{.status.readyReplicas}", "3")
	c.address = c.await(t, "gateway/web", "{.status.addresses[0].value}", ".")
	answers(t, c.address, "shop.test/", "200 OK")
	return c
}

// send returns the status and the body of the answer to a POST, which gateways do not repeat.
func send(address, target, body string) (string, error) {
	host, path, _ := strings.Cut(target, "/")
	req, _ := http.NewRequest("POST", "http://"+address+"/"+path, strings.NewReader(body))
	req.Host = host
	resp, err := (&http.Client{Timeout: 10 * time.Second}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.Status + " " + string(text), err
}

func answered(address, target, want string) error {
	got, err := send(address, target, "")
	return holds(got, err, want)
}

func answers(t *testing.T, address, target, want string) {
	t.Helper()
	eventually(t, target+" answers "+want, func() error { return answered(address, target, want) })
}

// underLoad fails the test if a request fails while do runs.
func (c *shop) underLoad(t *testing.T, do func()) {
	whileServing(t, c.address, []string{"shop.test/", "shop.test/"}, do)
}

// whileServing has a client for each target while do runs, and fails the test if a request fails.
func whileServing(t *testing.T, address string, targets []string, do func()) {
	t.Helper()
	var clients sync.WaitGroup
	var sent atomic.Int64
	ctx, stop := context.WithCancel(t.Context())
	defer func() {
		stop()
		clients.Wait()
		t.Logf("%d requests", sent.Load())
	}()
	for _, target := range targets {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(2 * time.Millisecond) {
				sent.Add(1)
				if err := answered(address, target, "200 OK"); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	do()
}

func revision(t *testing.T) (n int) {
	_, err := fmt.Sscan(regexp.MustCompile(`revision\D+(\d+)`).FindStringSubmatch(must(t, "", "muster", "group", "get", "edge"))[1], &n)
	check(t, err)
	return n
}

func TestController(t *testing.T) {
	c := newShop(t)
	t.Run("Ingress", c.ingress)
	t.Run("IngressFollowsItsSecret", c.ingressSecret)
	t.Run("OlderNamespaceKeepsItsHost", c.sharedHost)
	t.Run("StatusWaitsForTheDataPlane", c.statusWaits)
	t.Run("StatusNamesWhoRefused", c.statusNamesRefusal)
	t.Run("RefusedRouteHoldsUpNoOther", c.refusedRoute)
	t.Run("InvalidObjectChangesNoOtherHost", c.isolation)
	t.Run("ClaimKeepsPeopleOut", c.claim)
	t.Run("KindsInstalledLater", c.laterKinds)
	t.Run("KindsFollowTheirVersions", c.upgradedKind)
	t.Run("FullGroupFollowsEndpoints", c.fullGroup)
	t.Run("RollingUpdateFailsNoRequest", c.rollingUpdate)
	t.Run("NewLeaderChangesNothing", c.newLeader)
	t.Run("ReadyOnlyIfItCanWrite", c.readiness)
	t.Run("FlagsSetTheProxies", c.proxies)
	if *dataPlane == "envoy" {
		t.Run("ImageTagRollsEnvoy", c.imageTag)
	}
	t.Run("LostAPIServerChangesNothing", c.lostAPIServer)
}

func (c *shop) ingress(t *testing.T) {
	c.apply(t, `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: old, annotations: {
  nginx.ingress.kubernetes.io/rewrite-target: /$2, nginx.ingress.kubernetes.io/proxy-body-size: 1k, nginx.ingress.kubernetes.io/enable-opentelemetry: "true"}},
  spec: {ingressClassName: muster, rules: [{host: old.test, http: {paths: [
    {path: "/api(/|$)(.*)", pathType: ImplementationSpecific, backend: {service: {name: shop, port: {name: http}}}}]}}]}}`)
	address := c.await(t, "ingress/old", "{.status.loadBalancer.ingress[0].ip}", ".")
	answers(t, address, "old.test/api/orders", `"path": "/orders"`)
	got, err := send(address, "old.test/api", strings.Repeat("x", 2000))
	check(t, holds(got, err, "413"))
	check(t, answered(address, "shop.test/", "404")) // neither has the routes of the other
	check(t, answered(c.address, "old.test/api", "404"))
	c.await(t, "events", "{.items[*].message}", "enable-opentelemetry")
	c.kubectl(t, "", "delete", "ingress/old")
	answers(t, address, "old.test/api/orders", "404")
}

func (c *shop) ingressSecret(t *testing.T) {
	c.apply(t, `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: secure}, spec: {ingressClassName: muster, tls: [{hosts: [secure.test], secretName: secure}],
  rules: [{host: secure.test, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}]}}`)
	address := c.await(t, "ingress/secure", "{.status.loadBalancer.ingress[0].ip}", ".")
	for range 2 { // issued, then renewed
		chain, key, err := cert.GenerateSelfSignedCertKey("secure.test", nil, nil)
		check(t, err)
		roots, err := cert.NewPoolFromBytes(chain)
		check(t, err)
		c.apply(t, fmt.Sprintf(`{apiVersion: v1, kind: Secret, metadata: {name: secure}, stringData: {tls.crt: %q, tls.key: %q}}`, chain, key))
		client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
			DialContext: func(_ context.Context, network, to string) (net.Conn, error) {
				return net.Dial(network, strings.Replace(to, "secure.test", address, 1))
			},
		}}
		eventually(t, "HTTP leads to HTTPS with the certificate", func() error {
			resp, err := client.Get("http://secure.test/")
			if err != nil {
				return err
			}
			return holds(resp.Request.URL.Scheme+" "+resp.Status, resp.Body.Close(), "https 200")
		})
	}
}

// ingressOf leads a host and path to the Service shop of a namespace. spec has further fields.
func ingressOf(namespace, name, host, path, annotations, spec string) string {
	return fmt.Sprintf(`{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {namespace: %s, name: %s, annotations: {%s}}, spec: {ingressClassName: muster,
  rules: [{host: %s, http: {paths: [{path: %s, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}}], %s}}`, namespace, name, annotations, host, path, spec)
}

func (c *shop) sharedHost(t *testing.T) {
	c.apply(t, `{apiVersion: v1, kind: Namespace, metadata: {name: other}}`, ingressOf("default", "first", "shared.test", "/", "", ""))
	address := c.await(t, "ingress/first", "{.status.loadBalancer.ingress[0].ip}", ".")
	c.apply(t,
		ingressOf("other", "same", "shared.test", "/", "", ""),
		ingressOf("other", "typo", "shared.test", "/typo", `nginx.ingress.kubernetes.io/auth-tls-secret: other/gone, nginx.ingress.kubernetes.io/ssl-redirect: "false"`, `tls: [{hosts: ["*.test"]}]`))
	c.await(t, "events -n other", "{.items[*].message}", "shared.test/ is not served: Ingress/default/first is older")
	answers(t, address, "shared.test/typo", "503")
	check(t, answered(address, "shared.test/", "200 OK"))
	c.kubectl(t, "", "delete", "ingress", "-n", "other", "--all")
	c.kubectl(t, "", "delete", "ingress/first")
}

// upgradedKind serves ApisixRoute only in another version, as an upgrade of its CRD does.
func (c *shop) upgradedKind(t *testing.T) {
	const rest = "subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}"
	for _, version := range []string{"v2beta3", "v2"} {
		c.apply(t, fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: apisixroutes.apisix.apache.org},
  spec: {group: apisix.apache.org, scope: Namespaced, names: {kind: ApisixRoute, plural: apisixroutes}, versions: [
    {name: v2, served: %t, storage: true, %s, {name: v2beta3, served: %t, storage: false, %[2]s]}}`, version == "v2", rest, version != "v2"))
		eventually(t, version+" is served", func() error {
			return c.put(t, "apis/apisix.apache.org/"+version, "apisixroutes/"+version, fmt.Sprintf(`{apiVersion: apisix.apache.org/%s, kind: ApisixRoute, metadata: {name: %[1]s},
  spec: {ingressClassName: muster, http: [{name: all, match: {hosts: [%[1]s.test], paths: ["/*"]}, backends: [{serviceName: shop, servicePort: 80}]}]}}`, version))
		})
		answers(t, nodeIP+":9080", version+".test/", "200 OK")
		check(t, answered(nodeIP+":9080", "api.test/", "200 OK"))
	}
}

// shows waits until the response to a GET of a path of a controller's status address holds a text.
func shows(t *testing.T, address, path, want string) {
	t.Helper()
	eventually(t, path+" shows "+want, func() error {
		resp, err := http.Get("http://" + address + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		return holds(resp.Status+" "+string(text), err, want)
	})
}

func (c *shop) readiness(t *testing.T) {
	const standby = "127.0.0.1:7087"
	c.write("viewer.key", must(t, "", "muster", "api-key", "create", "viewer", "--role", "viewer", "--group", "edge"))
	viewer := c.startController("--status-addr", standby, "--api-key-file viewer.key")
	shows(t, standby, "/readyz", "503 Service Unavailable try to write the group")
	shows(t, standby, "/healthz", "200 OK")
	shows(t, standby, "/metrics", "\nmuster_ingress_leader 0")
	check(t, viewer.stop(syscall.SIGTERM))
}

func (c *shop) proxies(t *testing.T) {
	for _, flag := range []string{"10.0.0.0/8", ""} {
		check(t, c.controller.stop(syscall.SIGTERM))
		c.controller = c.startController("--status-addr 127.0.0.1:7086 --trusted-proxies=" + flag)
		shows(t, "127.0.0.1:7086", "/metrics", "\nmuster_ingress_leader 1")
		eventually(t, "the group follows --trusted-proxies="+flag, func() error {
			got, err := run("", "muster", "dump", "-g", "edge")
			if err == nil && strings.Contains(got, "10.0.0.0/8") != (flag != "") {
				return fmt.Errorf("it has:\n%s", got)
			}
			return err
		})
	}
}

func (c *shop) fullGroup(t *testing.T) {
	must(t, "", "muster", "group", "quota", "edge", "--objects", "1")
	c.apply(t, httpRoute("over", "shop"))
	c.await(t, "httproute/over", routeProgrammed, "quota")
	c.kubectl(t, "", "set", "selector", "service/shop", "app=none")
	answers(t, c.address, "shop.test/", "503")
	c.kubectl(t, "", "set", "selector", "service/shop", "app=shop")
	must(t, "", "muster", "group", "quota", "edge", "--objects", "0")
	answers(t, c.address, "over.test/", "200 OK")
}

func (c *shop) statusWaits(t *testing.T) {
	plane := c.kubelet.plane.Load()
	check(t, plane.Signal(syscall.SIGSTOP))
	defer func() { _ = plane.Signal(syscall.SIGCONT) }()
	c.apply(t, httpRoute("waits", "shop"))
	c.await(t, "httproute/waits", routeProgrammed, "has not acknowledged")
	check(t, plane.Signal(syscall.SIGCONT))
	c.await(t, "httproute/waits", routeProgrammed, "True")
	check(t, answered(c.address, "waits.test/", "200 OK"))
}

func (c *shop) statusNamesRefusal(t *testing.T) {
	const service = "services -n muster -l gateway.networking.k8s.io/gateway-name=taken"
	c.apply(t, gateway("taken"))
	c.await(t, "gateway/taken", programmed, "True")
	port := c.await(t, service, "{.items[0].spec.ports[0].targetPort}", "")
	c.kubectl(t, "", "delete", "gateway/taken")
	c.await(t, service, "={.items}=", "=[]=")
	var socket net.Listener
	eventually(t, "the data plane has left the port", func() (err error) {
		socket, err = net.Listen("tcp", ":"+port)
		return err
	})
	defer socket.Close()
	c.apply(t, gateway("taken"))
	inUse := map[string]string{"envoy": "Address already in use", "gateway": "address already in use"}[*dataPlane]
	check(t, holds(c.await(t, "gateway/taken", programmed, inUse), nil, "the data plane envoy-"))
	c.kubectl(t, "", "delete", "gateway/taken")
}

func (c *shop) refusedRoute(t *testing.T) {
	c.apply(t,
		strings.Replace(httpRoute("regex", "shop"), "filters: []", `matches: [{path: {type: RegularExpression, value: "/(?!admin).*"}}]`, 1),
		httpRoute("guarded", "shop", `{type: ExtensionRef, extensionRef: {group: "", kind: ConfigMap, name: guard}}`),
		httpRoute("good", "shop"))
	c.await(t, "httproute/regex", routeProgrammed, "muster refused it")
	answers(t, c.address, "good.test/", "200 OK")
	check(t, answered(c.address, "regex.test/admin", "500"))
	check(t, answered(c.address, "guarded.test/", "500"))
	c.apply(t, httpRoute("regex", "shop"), `{apiVersion: v1, kind: ConfigMap, metadata: {name: guard}, data: {plugins.yaml: "key-auth: {}"}}`)
	c.await(t, "httproute/regex", routeProgrammed, "True")
	answers(t, c.address, "guarded.test/", "401")
}

func (c *shop) claim(t *testing.T) {
	const file = `routes: [{id: mine, host: mine.test, uri: /*, plugins: {mocking: {response_example: mine}}}]`
	_, err := run(file, "muster", "apply", "-g", "edge", "-f", "-")
	check(t, holds(fmt.Sprint(err), nil, "--managed-by manual"))
	must(t, "", "muster", "group", "update", "edge", "--managed-by", "manual")
	must(t, file, "muster", "apply", "-g", "edge", "-f", "-")
	c.apply(t, httpRoute("paused", "shop"))
	c.await(t, "httproute/paused", routeProgrammed, "managed by manual")
	answers(t, c.address, "mine.test/", "200 OK mine")
	must(t, "", "muster", "group", "update", "edge", "--managed-by", "")
	answers(t, c.address, "paused.test/", "200 OK")
	answers(t, c.address, "mine.test/", "404")
}

func (c *shop) laterKinds(t *testing.T) {
	c.apply(t, `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: apisixroutes.apisix.apache.org},
  spec: {group: apisix.apache.org, scope: Namespaced, names: {kind: ApisixRoute, plural: apisixroutes}, versions: [
    {name: v2, served: true, storage: true, subresources: {status: {}}, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`)
	c.await(t, "apisixroutes", "{.items}", "[]")
	c.apply(t, `{apiVersion: apisix.apache.org/v2, kind: ApisixRoute, metadata: {name: api}, spec: {ingressClassName: muster,
  http: [{name: all, match: {hosts: [api.test], paths: ["/*"]}, backends: [{serviceName: shop, servicePort: 80}]}]}}`)
	c.await(t, "apisixroute/api", programmed, "True")
	answers(t, nodeIP+":9080", "api.test/", "200 OK")
}

func (c *shop) rollingUpdate(t *testing.T) {
	old := strings.Fields(c.kubectl(t, "", "get", "pods", "-o", "name"))
	c.underLoad(t, func() {
		c.kubectl(t, "", "rollout", "restart", "deployment/shop")
		c.kubectl(t, "", append([]string{"wait", "--for=delete", "--timeout=2m"}, old...)...)
	})
}

// unchangedBy fails the test unless the next revision after do is that of the next route.
func (c *shop) unchangedBy(t *testing.T, route string, do func()) {
	before := revision(t)
	c.underLoad(t, func() {
		do()
		c.apply(t, httpRoute(route, "shop"))
		c.await(t, "httproute/"+route, routeProgrammed, "True")
	})
	if after := revision(t); after != before+1 {
		t.Errorf("from revision %d to %d", before, after)
	}
}

func (c *shop) newLeader(t *testing.T) {
	c.unchangedBy(t, "successor", func() {
		leader := c.controller
		c.controller = c.startController("--status-addr 127.0.0.1:7086")
		shows(t, "127.0.0.1:7086", "/readyz", "200 OK")
		check(t, leader.stop(syscall.SIGTERM))
	})
}

func (c *shop) lostAPIServer(t *testing.T) {
	c.unchangedBy(t, "back", func() {
		_ = c.apiserver.stop(os.Kill)
		c.startAPIServer(t)
	})
}

func (c *shop) imageTag(t *testing.T) {
	old := c.kubectl(t, "", "get", "pods", "-n", "muster", "-o", "name")
	c.kubectl(t, "", "rollout", "pause", "-n", "muster", "deployment/envoy")
	must(t, "", "muster", "group", "update", "edge", "--image-tag", otherEnvoyTag)
	check(t, holds(must(t, "", "muster", "dp", "status", "-g", "edge"), nil, "runs Envoy "+envoyVersion+", and the group's image tag is "+otherEnvoyTag))
	c.kubectl(t, "", "rollout", "resume", "-n", "muster", "deployment/envoy")
	c.kubectl(t, "", "wait", "--for=delete", "--timeout=2m", "-n", "muster", old)
	answers(t, c.address, "shop.test/", "200 OK")
	c.await(t, "pods -n muster", "{.items[*].spec.containers[0].image}", "envoy:"+otherEnvoyTag)
}
