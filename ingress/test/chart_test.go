//go:build cluster && linux

package test

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	chartDir = "deploy/helm/muster"
	chart    = "../../" + chartDir
	// smallValues are valid for both charts.
	smallValues = ` --set image=muster,controller.replicas=1,groupDefaults.replicas=1,groupDefaults.concurrency=1,groupDefaults.service.type=ClusterIP
		--set-json server={"settings":{"min_free_bytes":100000000},"oidc":{"issuer":"http://127.0.0.1:5556","client_id":"muster"}}`
	quickStop = " --set groupDefaults.preStopSeconds=1"
	complete  = " --wait --wait-for-jobs"
)

// release is the Helm release muster in the namespace muster.
type release struct{ *cluster }

func TestChart(t *testing.T) {
	c := release{newCluster(t)}
	c.kubelet = startKubelet(c.cluster)
	c.serveNames()
	c.start("manager", `kube-controller-manager --kubeconfig admin.yaml --leader-elect=false --secure-port 0
		--controllers deployment,replicaset,statefulset,job,endpointslice,garbagecollector`)
	c.apply(t, `{apiVersion: v1, kind: Namespace, metadata: {name: muster, labels: {pod-security.kubernetes.io/enforce: restricted}}}`)
	t.Setenv("XDG_CONFIG_HOME", c.dir)
	t.Setenv("XDG_CACHE_HOME", c.dir)
	c.kubectl(t, "", "create", "-f", "testdata/shop.yaml")

	// Each step starts from the result of the one before.
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"the API server accepts the other values", c.acceptsOtherValues},
		{"the previous release is installed", c.installPrevious},
		{"an upgrade stops at the check, finishes after the remedy, and keeps the keys", c.upgradeFromPrevious},
		{"an upgrade without the old values keeps the Envoys", c.keepsEnvoys},
		{"Prometheus can scrape all components", c.scrape},
		{"a roll of the Envoys fails no request", func() { c.rollUnderLoad("groupDefaults.imageTag="+envoyTag, "envoy/"+envoyVersion) }},
		{"a switch to gateways fails no request", c.switchToGateways},
		{"a switch back to Envoys fails no request", func() { c.rollUnderLoad("groupDefaults.dataPlane=envoy", "envoy/"+envoyVersion) }},
		{"the move from ingress-nginx fails no request", c.moveFromNginx},
		{"two releases keep to their own objects, also in one namespace", c.secondRelease},
		{"an older controller without the chart keeps its class", c.olderController},
		{"an upgrade to a bad tag fails, and is rolled back", c.rollBack},
		{"a server that has lost its volume joins again", c.loseVolume},
		{"a reinstall keeps the data", c.reinstall},
		{"a reinstall without volumes is ready once it serves", c.reinstallWithoutVolumes},
	} {
		began := time.Now()
		t.Log(step.name)
		step.run()
		t.Log("took", time.Since(began).Round(time.Second))
	}
}

func (c release) acceptsOtherValues() {
	other := c.helm("template other " + chart + " -f " + chart + "/ci/other-values.yaml --set certManager.enabled=false,metrics.podMonitor.enabled=false")
	c.kubectl(c.t, other, "create", "--dry-run=server", "--validate=strict", "-f", "-")
}

// keepsEnvoys also adds a group, which gets gateways.
func (c release) keepsEnvoys() {
	manifests := c.helm("upgrade muster " + chart + smallValues + " --set groups.files.replicas=1,groups.added.replicas=1 --dry-run=server")
	if envoys, gateways := strings.Count(manifests, "- name: envoy\n"), strings.Count(manifests, "- name: gateway\n"); envoys != 2 || gateways != 1 {
		c.t.Errorf("%d groups would run Envoys and %d gateways, want 2 and 1", envoys, gateways)
	}
}

func (c release) scrape() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(c.entry("metrics", "ca.crt")))
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "muster-admin"}, DisableKeepAlives: true,
	}}
	for _, target := range []struct{ component, url, key, metric string }{
		{"envoy-default", "http://%s:9902/stats/prometheus", "", "envoy_server_live"},
		{"envoy-default", "http://%s:9902/metrics", "", "muster_agent_envoy_exits_total"},
		{"ingress-default", "http://%s:7086/metrics", "", "muster_"},
		{"server", "https://%s:7443/metrics", c.entry("metrics", "api-key"), "muster_build_info"},
	} {
		eventually(c.t, target.component+" exports "+target.metric, func() error {
			req, _ := http.NewRequest(http.MethodGet, fmt.Sprintf(target.url, c.ready(target.component)[0]), nil)
			req.Header.Set("Authorization", "Bearer "+target.key)
			body, err := fetch(&client, req)
			return holds(body, err, target.metric)
		})
	}
}

// switchToGateways also switches the group files, which has no controller and no revision.
func (c release) switchToGateways() {
	c.rollUnderLoad("groupDefaults.dataPlane=gateway", "muster-gateway/")
	c.muster("dp status -g files --state synced", "muster-gateway/")
	req, _ := http.NewRequest(http.MethodGet, "http://"+c.ready("envoy-default")[0]+":9902/metrics", nil)
	metrics, err := fetch(&http.Client{Timeout: time.Minute}, req)
	check(c.t, holds(metrics, err, "\ngo_sched_gomaxprocs_threads 1\n"))
	group, err := c.tryMuster("group get default")
	if err != nil || strings.Contains(group, "image tag") {
		c.t.Errorf("a group of gateways should have no image tag: %s, %v", group, err)
	}
}

// rollUnderLoad sets values that replace the default group's pod by one with a user agent.
func (c release) rollUnderLoad(values, agent string) {
	ctx, stop := context.WithCancel(c.t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	var sent, dialed atomic.Int64
	// Like a load balancer, it sends new connections to a ready pod and leaves open ones alone.
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		dialed.Add(1)
		ips, err := c.readyNow("envoy-default")
		if err != nil {
			return nil, err
		}
		return new(net.Dialer).DialContext(ctx, "tcp", ips[0]+":80")
	}
	old := c.ready("envoy-default")[0]
	eventually(c.t, "only the newest pod runs", func() error { return c.count("envoy-default", 1) })
	for _, path := range []string{"/", "/", "/?delay=1s"} {
		clients.Go(func() {
			client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: dial}}
			defer client.CloseIdleConnections()
			for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
				req, _ := http.NewRequest(http.MethodPost, "http://shop.test"+path, strings.NewReader("not repeated by the client"))
				if _, err := fetch(client, req); err != nil {
					c.t.Errorf("request %d: %v", sent.Load(), err)
					return
				}
				sent.Add(1)
			}
		})
	}
	c.helm("upgrade muster " + chart + " --reuse-values --set " + values + complete)
	eventually(c.t, "the old pod has stopped", func() error { return c.count("envoy-default", 1) })
	if c.ready("envoy-default")[0] == old {
		c.t.Error("the pod was not replaced")
	}
	c.muster("dp status --state synced", agent)
	c.t.Logf("%d requests on %d connections", sent.Load(), dialed.Load())
	if sent.Load() <= dialed.Load() {
		c.t.Error("no connection was kept alive")
	}
}

func (c release) rollBack() {
	_, err := run("", "helm", strings.Fields("upgrade muster "+chart+` -n muster --reuse-values --wait --timeout 5s
		--set groups.default.imageTag=v0.0.0,groups.default.trustedProxies.addresses={192.0.2.0/24}`)...)
	if err == nil || !strings.Contains(err.Error(), "deadline exceeded") {
		c.t.Fatalf("helm upgrade --wait with a tag that does not exist: %v", err)
	}
	c.muster("dump", "192.0.2.0/24")
	c.serves()
	c.helm("rollback muster" + complete)
	c.await(c.t, "-n muster deployment/muster-envoy-default", "{.spec.template.spec.containers[0].image}", envoyTag)
	c.muster("group get default", envoyTag)
	eventually(c.t, "the proxies are no longer trusted", func() error {
		dump, err := c.tryMuster("dump")
		if strings.Contains(dump, "192.0.2.0/24") {
			return errors.New(dump)
		}
		return err
	})
	c.serves()
}

func (c release) loseVolume() {
	const pod = "muster-server-0"
	uid := c.await(c.t, "-n muster pod/"+pod, "{.metadata.uid}", "-")
	c.deleteVolume(pod)
	c.kubectl(c.t, "", "delete", "pod", pod, "-n", "muster", "--wait=false") // kubectl may wait for ever for a pod that is back under its name
	runs := 0
	eventually(c.t, "the server is ready again", func() error {
		now, err := c.kube.CoreV1().Pods("muster").Get(c.t.Context(), pod, metav1.GetOptions{})
		if err != nil || string(now.UID) == uid {
			return cmp.Or(err, errors.New("the old pod is still there"))
		} else if isReady(*now) {
			return nil
		}
		runs++ // in place of the schedule
		job := fmt.Sprint("check-", runs)
		c.kubectl(c.t, "", "create", "job", job, "-n", "muster", "--from", "cronjob/muster-setup")
		c.await(c.t, "-n muster job/"+job, "{.status.succeeded}", "1")
		c.kubectl(c.t, "", "delete", "job", job, "-n", "muster")
		return fmt.Errorf("not after %d runs of the job", runs)
	})
	c.muster("cluster status -o json", `"voters": 3`)
	c.serves()
}

// reinstall also gives every server another address.
func (c release) reinstall() {
	keys := c.keys()
	c.uninstall()
	c.helm("install muster " + chart + smallValues + quickStop + complete)
	check(c.t, answered(c.ready("envoy-default")[0], "shop.test/", "200 OK")) // at once: the uninstall left the group intact
	c.muster("group get files", "api7_gateway")
	if c.keys() != keys {
		c.t.Error("the reinstall has changed a key")
	}
}

func (c release) reinstallWithoutVolumes() {
	c.uninstall()
	for i := range 3 {
		c.deleteVolume(fmt.Sprint("muster-server-", i))
	}
	c.kubelet.restarts.Store(true) // an agent that starts before the job has the old join token
	c.helm("install muster " + chart + smallValues + quickStop + " --set controller.replicas=0,groups.default.dataPlane=envoy,groups.go.ingressClass=go")
	for _, component := range []string{"envoy-default", "envoy-go"} {
		ip := c.await(c.t, "-n muster pods -l app.kubernetes.io/component="+component, "{.items[*].status.podIP}", ".")
		answers(c.t, ip, "shop.test/", "404")
		eventually(c.t, component+" says why it is not ready", func() error {
			req, _ := http.NewRequest(http.MethodGet, "http://"+ip+":9902/readyz", nil)
			body, err := fetch(&http.Client{Timeout: time.Minute}, req)
			if err == nil {
				c.t.Fatalf("%s is ready without routes", component)
			}
			return holds(body, nil, "nothing has been written")
		})
	}
	c.helm("upgrade muster " + chart + " --reuse-values --set controller.replicas=1" + complete)
	check(c.t, answered(c.ready("envoy-default")[0], "shop.test/", "200 OK"))
}

func (c release) helm(args string) string {
	c.t.Helper()
	return must(c.t, "", "helm", strings.Fields(args+" -n muster")...)
}

func (c release) uninstall() {
	c.helm("uninstall muster")
	eventually(c.t, "all pods have ended", func() error { return c.count("", 0) })
}

// deleteVolume deletes a server's claim. No controller runs that would remove its finalizer.
func (c release) deleteVolume(pod string) {
	c.kubectl(c.t, "", "patch", "pvc", "data-"+pod, "-n", "muster", "-p", `{"metadata": {"finalizers": null}}`)
	c.kubectl(c.t, "", "delete", "pvc", "data-"+pod, "-n", "muster")
}

func (c release) entry(secret, key string) string {
	value, err := c.secret(c.t.Context(), "muster", "muster-"+secret, key)
	check(c.t, err)
	return value
}

func (c release) keys() [4]string {
	return [...]string{c.entry("authority", "tls.key"), c.entry("keys", "at-rest.key"), c.entry("keys", "api-key"), c.entry("group-default", "api-key")}
}

// pods returns those of a component, or all of the release.
func (c release) pods(component string) ([]corev1.Pod, error) {
	selector := "app.kubernetes.io/instance=muster"
	if component != "" {
		selector += ",app.kubernetes.io/component=" + component
	}
	list, err := c.kube.CoreV1().Pods("muster").List(c.t.Context(), metav1.ListOptions{LabelSelector: selector})
	return list.Items, err
}

func (c release) count(component string, want int) error {
	pods, err := c.pods(component)
	if err == nil && len(pods) != want {
		return fmt.Errorf("%d pods", len(pods))
	}
	return err
}

func isReady(pod corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// readyNow returns the addresses of a component's ready pods: at least one, or an error.
func (c release) readyNow(component string) (ips []string, err error) {
	pods, err := c.pods(component)
	for _, pod := range pods {
		if isReady(pod) {
			ips = append(ips, pod.Status.PodIP)
		}
	}
	if len(ips) == 0 {
		return nil, cmp.Or(err, fmt.Errorf("no pod of %s is ready", component))
	}
	return ips, nil
}

func (c release) ready(component string) (ips []string) {
	c.t.Helper()
	eventually(c.t, component+" is ready", func() (err error) {
		ips, err = c.readyNow(component)
		return err
	})
	return ips
}

func (c release) tryMuster(args string) (string, error) {
	got, err := run("", "muster", append(strings.Fields(args), "--addr", strings.Join(c.ready("server"), ","))...)
	return strings.Join(strings.Fields(got), " "), err
}

func (c release) muster(args, want string) {
	c.t.Helper()
	eventually(c.t, "muster "+args+" prints "+want, func() error {
		got, err := c.tryMuster(args)
		return holds(got, err, want)
	})
}

func (c release) serves() {
	c.t.Helper()
	eventually(c.t, "an Envoy serves the Ingress", func() error { return answered(c.ready("envoy-default")[0], "shop.test/", "200 OK") })
}

// fetch returns the body of a response, with an error unless its status is 200.
func fetch(client *http.Client, req *http.Request) (string, error) {
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", resp.Status, body)
	}
	return string(body), err
}
