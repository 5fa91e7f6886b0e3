//go:build cluster && linux

package test

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// sized returns n, or tiny with -short, which only shows that the measurements still run.
func sized(n, tiny int) int {
	if testing.Short() {
		return tiny
	}
	return n
}

// TestScale measures the controller with 1,000 HTTPRoutes to 100 Services.
func TestScale(t *testing.T) {
	routes, services, changes := sized(1000, 4), sized(100, 2), sized(2000, 4)
	c := newShop(t)
	pods := strings.Fields(c.kubectl(t, "", "get", "pods", "-o", "jsonpath={range .items[*]}{.status.podIP} {.metadata.name} {end}"))
	point := func(service, pod int) error {
		return c.put(t, "apis/discovery.k8s.io/v1", fmt.Sprint("endpointslices/s", service), fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
  metadata: {name: s%d, labels: {kubernetes.io/service-name: s%[1]d}}, ports: [{port: 3000}], endpoints: [{addresses: [%s]}]}`, service, pods[2*(pod%3)]))
	}
	route := func(name string, service int) error {
		return c.put(t, "apis/gateway.networking.k8s.io/v1", "httproutes/"+name, httpRoute(name, fmt.Sprint("s", service)))
	}
	for i := range services {
		check(t, c.put(t, "api/v1", fmt.Sprint("services/s", i), fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: s%d}, spec: {clusterIP: None, ports: [{port: 80}]}}`, i)))
		check(t, point(i, 0))
	}
	c.phase(t, fmt.Sprint(routes, " routes, until all are Programmed"), func() {
		for i := range routes {
			check(t, route(fmt.Sprint("r", i), i%services))
		}
		c.await(t, "httproutes", `{.items[*].status.parents[0].conditions[?(@.type=="Programmed")].status} `, strings.TrimSpace(strings.Repeat("True ", routes+1)))
	})
	c.phase(t, "idle", func() { time.Sleep(time.Duration(sized(10, 1)) * time.Second) })
	c.latency(t, "one more route, from the start of kubectl apply", func(i int) (string, string) {
		c.kubectl(t, "---\n"+httpRoute(fmt.Sprint("k", i), "s0"), "apply", "-f", "-")
		return fmt.Sprint("k", i, ".test/"), "200 OK"
	})
	c.latency(t, "one more route, from the call of the API", func(i int) (string, string) {
		check(t, route(fmt.Sprint("a", i), 0))
		return fmt.Sprint("a", i, ".test/"), "200 OK"
	})
	c.phase(t, fmt.Sprint(changes, " changes of endpoints, 100 a second"), func() {
		var churn errgroup.Group
		for worker := range 4 {
			churn.Go(func() (err error) {
				for i, start := worker, time.Now(); i < changes && err == nil; i += 4 {
					time.Sleep(time.Until(start.Add(time.Duration(i) * 10 * time.Millisecond)))
					err = point(1+i%(services-1), 1+i/(services-1))
				}
				return err
			})
		}
		c.latency(t, "one more change of endpoints meanwhile", func(i int) (string, string) {
			check(t, point(0, i+1))
			return "r0.test/", pods[2*((i+1)%3)+1]
		})
		check(t, churn.Wait())
	})
}

// TestScaleOfIngresses measures one more Ingress beside 10 and beside 1,000 in its namespace.
func TestScaleOfIngresses(t *testing.T) {
	c := newShop(t)
	add := func(name string) {
		check(t, c.put(t, "apis/networking.k8s.io/v1", "ingresses/"+name, ingressOf("default", name, name+".test", "/", "", "")))
	}
	have, times := 0, sized(100, 1)
	for _, others := range []int{10, sized(1000, 11)} {
		for ; have < others; have++ {
			add(fmt.Sprint("i", have))
		}
		address := c.await(t, "ingress/i0", "{.status.loadBalancer.ingress[0].ip}", ".")
		c.await(t, "ingresses", "{.items[*].status.loadBalancer.ingress[0].ip} ", strings.TrimSpace(strings.Repeat(address+" ", others)))
		c.phase(t, fmt.Sprint(times, " times one more Ingress beside ", others, ", served and deleted"), func() {
			for range times {
				add("more")
				answers(t, address, "more.test/", "200 OK")
				check(t, c.kube.NetworkingV1().Ingresses("default").Delete(t.Context(), "more", metav1.DeleteOptions{}))
				answers(t, address, "more.test/", "404")
			}
		})
	}
}

// TestScaleOfHTTPSHosts measures one more HTTPS host beside 250, as an Ingress and as a ListenerSet with a route. Each has its own Secret.
func TestScaleOfHTTPSHosts(t *testing.T) {
	const gatewayAPI = "apis/gateway.networking.k8s.io/v1"
	c := newShop(t)
	c.apply(t, `{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: sets},
  spec: {gatewayClassName: muster, allowedListeners: {namespaces: {from: Same}}, listeners: [{name: http, port: 80, protocol: HTTP}]}}`)
	others, times := sized(250, 2), sized(21, 1)
	for _, way := range []struct {
		kind, status, served string
		add                  func(name string)
	}{
		{"ingress", "{.status.loadBalancer.ingress[0].ip}", ".", func(name string) {
			tls := fmt.Sprintf("tls: [{hosts: [%s.test], secretName: %[1]s}]", name)
			check(t, c.put(t, "apis/networking.k8s.io/v1", "ingresses/"+name, ingressOf("default", name, name+".test", "/", "", tls)))
		}},
		{"listenerset", programmed, "True", func(name string) {
			check(t, c.put(t, gatewayAPI, "listenersets/"+name, fmt.Sprintf(`{apiVersion: gateway.networking.k8s.io/v1, kind: ListenerSet, metadata: {name: %s},
  spec: {parentRef: {name: sets}, listeners: [{name: https, port: 443, protocol: HTTPS, hostname: %[1]s.test, tls: {certificateRefs: [{name: %[1]s}]}}]}}`, name)))
			parent := fmt.Sprintf("{kind: ListenerSet, name: %s}", name)
			check(t, c.put(t, gatewayAPI, "httproutes/"+name, strings.Replace(httpRoute(name, "shop"), "{name: web}", parent, 1)))
		}},
	} {
		add := func(i int) {
			name := fmt.Sprint(way.kind, i)
			check(t, c.put(t, "api/v1", "secrets/"+name, tlsSecret(t, name, time.Hour)))
			way.add(name)
		}
		await := func(i int) { c.await(t, fmt.Sprint(way.kind, "/", way.kind, i), way.status, way.served) }
		for i := range others {
			add(i)
		}
		await(others - 1)
		time.Sleep(time.Duration(sized(10, 0)) * time.Second) // for the status of the others
		c.phase(t, fmt.Sprint(times, " times one more ", way.kind, " beside ", others), func() {
			for i := others; i < others+times; i++ {
				add(i)
				await(i)
			}
		})
	}
}

func (c *shop) put(t *testing.T, api, name, manifest string) error {
	return c.kube.RESTClient().Patch(types.ApplyPatchType).AbsPath(api, "namespaces/default", name).Param("fieldManager", "test").Body([]byte(manifest)).Do(t.Context()).Error()
}

// latency logs how long it takes from the start of a change until a target gives the wanted answer.
func (c *shop) latency(t *testing.T, what string, change func(sample int) (target, want string)) {
	var all []time.Duration
	samples := sized(21, 1)
	c.phase(t, what, func() {
		for i := range samples {
			time.Sleep(500 * time.Millisecond)
			start := time.Now()
			for target, want := change(i); answered(c.address, target, want) != nil; time.Sleep(3 * time.Millisecond) {
				if time.Since(start) > time.Minute {
					t.Fatalf("%s does not answer %s", target, want)
				}
			}
			all = append(all, time.Since(start).Round(time.Millisecond))
		}
	})
	slices.Sort(all)
	t.Logf("    p50 %v, slowest %v of %d", all[samples/2], all[samples-1], samples)
}

// phase logs what the controller takes while do runs.
func (c *shop) phase(t *testing.T, what string, do func()) {
	read := func(file string) string {
		text, err := os.ReadFile(fmt.Sprint("/proc/", c.controller.Pid, "/", file))
		check(t, err)
		return string(text)
	}
	cpu := func() time.Duration {
		var user, system time.Duration
		_, err := fmt.Sscan(strings.Join(strings.Fields(read("stat"))[13:15], " "), &user, &system)
		check(t, err)
		return (user + system) * 10 * time.Millisecond
	}
	before, used, start := revision(t), cpu(), time.Now()
	do()
	t.Logf("%s: %.1f s, %d revisions; the controller: %v of CPU, %s kB", what, time.Since(start).Seconds(), revision(t)-before, cpu()-used,
		regexp.MustCompile(`VmRSS:\s*(\d+)`).FindStringSubmatch(read("status"))[1])
}
