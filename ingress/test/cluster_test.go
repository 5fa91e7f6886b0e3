//go:build cluster && linux

package test

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/musterhq/muster/internal/childproc"
	muster "github.com/musterhq/muster/internal/release"
)

const (
	// nodeIP is the bridge's address. Pods have others of 10.244.0.0/16.
	nodeIP   = "10.244.0.1"
	isolated = "MUSTER_TEST_ISOLATED"
)

var (
	dataPlane = flag.String("data-plane", "envoy", "the data plane of the controller's tests: envoy or gateway")
	envoys    = flag.String("envoys", "../../.tmp/envoy", "directory with VERSION/envoy")
	previous  = flag.String("previous", "../../.tmp/"+muster.PreviousCommit, "directory with the programs of the previous release")
	logs      = flag.String("logs", "", "directory in which the logs of all processes are kept")
)

// TestMain starts the test again in namespaces of its own.
func TestMain(m *testing.M) {
	if os.Getenv(isolated) != "" {
		os.Exit(m.Run())
	}
	cmd := exec.Command("unshare", append([]string{"--net", "--pid", "--fork", "--kill-child", "--mount-proc"}, os.Args...)...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isolated+"=1", "NO_PROXY=*"), os.Stdout, os.Stderr
	childproc.EndWithParent(cmd, syscall.SIGKILL)
	if err := cmd.Run(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
}

// cluster is Kubernetes with muster in it.
type cluster struct {
	t                     *testing.T // processes end with it
	dir                   string
	kube                  *kubernetes.Clientset
	kubelet               *kubelet
	apiserver, controller *process
}

// newCluster starts the network, etcd and the API server, with the CRDs of the Gateway API.
func newCluster(t *testing.T) *cluster {
	if all, _ := net.Interfaces(); os.Getpid() != 1 || strings.Contains(fmt.Sprint(all), " up|broadcast") {
		t.Fatalf("the test is not in namespaces of its own: %v", all)
	}
	c := &cluster{t: t, dir: t.TempDir()}
	must(t, "link set lo up\nlink add name pods address 02:00:00:00:00:01 type bridge\naddr add "+nodeIP+"/16 dev pods\nlink set pods up\nroute add 10.96.0.0/16 dev pods\n", "ip", "-batch", "-")
	t.Cleanup(func() { must(t, "", "ip", "link", "delete", "pods") })
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	check(t, err)
	c.write("accounts.key", string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})))
	c.write("tokens.csv", "admin,admin,1,system:masters\ncontroller,controller,2\n")
	for _, user := range []string{"admin", "controller"} {
		c.write(user+".yaml", `{apiVersion: v1, kind: Config, current-context: test, contexts: [{name: test, context: {cluster: test, user: test}}],
  clusters: [{name: test, cluster: {server: "https://127.0.0.1:6443", insecure-skip-tls-verify: true}}], users: [{name: test, user: {token: `+user+`}}]}`)
	}
	t.Setenv("KUBECONFIG", filepath.Join(c.dir, "admin.yaml"))
	t.Setenv("KUBECACHEDIR", filepath.Join(c.dir, "cache"))
	config, err := clientcmd.BuildConfigFromFlags("", os.Getenv("KUBECONFIG"))
	check(t, err)
	config.QPS = -1
	c.kube = kubernetes.NewForConfigOrDie(config)
	c.start("etcd", "etcd --data-dir etcd --unsafe-no-fsync --log-level warn")
	c.startAPIServer(t)
	module := must(t, "", "go", "list", "-m", "-f", "{{.Dir}}", "sigs.k8s.io/gateway-api")
	files, _ := filepath.Glob(module + "/config/crd/experimental/gateway.networking.k8s.io_[^v]*.yaml") // these have HTTPRoute's retry
	c.kubectl(t, "", "create", "--validate=false", "-f", strings.Join(files, ","))
	eventually(t, "the CRDs are served", func() error {
		_, err := run("", "kubectl", "wait", "--for=condition=Established", "crd", "--all")
		return err
	})
	return c
}

func (c *cluster) startAPIServer(t *testing.T) {
	c.apiserver = c.start("apiserver", `kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --advertise-address `+nodeIP+`
		--service-cluster-ip-range 10.96.0.0/16 --token-auth-file tokens.csv --authorization-mode RBAC --disable-admission-plugins ServiceAccount
		--service-account-issuer https://cluster.test --service-account-key-file accounts.key --service-account-signing-key-file accounts.key`)
	eventually(t, "the API server is ready", func() error { return c.kube.RESTClient().Get().AbsPath("/readyz").Do(t.Context()).Error() })
}

// install starts the node, a muster server with the group edge, its data plane and its controller.
func (c *cluster) install() {
	t := c.t
	if *dataPlane != "envoy" && *dataPlane != "gateway" {
		t.Fatalf("-data-plane is %q: want envoy or gateway", *dataPlane)
	}
	t.Setenv("XDG_CONFIG_HOME", c.dir)
	t.Setenv("MUSTER_ADDR", "127.0.0.1:7443")
	t.Setenv("MUSTER_API_KEY", rand.Text())
	c.start("muster", "muster dev --gateways 0 --data-dir muster --api-key "+os.Getenv("MUSTER_API_KEY"))
	c.kubelet = startKubelet(c)
	c.start("manager", `kube-controller-manager --kubeconfig admin.yaml --leader-elect=false --secure-port 0 --kube-api-qps 200 --kube-api-burst 200
		--controllers deployment,replicaset,endpointslice,endpointslicemirroring,namespace,garbagecollector`)
	// With these zeros it leaves the settings of the machine's kernel alone.
	c.start("proxy", `kube-proxy --kubeconfig admin.yaml --hostname-override node --proxy-mode nftables --oom-score-adj 0
		--conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0`)
	eventually(t, "muster takes the group", func() error {
		_, err := run("", "muster", "group", "create", "edge", "--type", "api7_ingress_controller")
		return err
	})
	c.write("controller.key", must(t, "", "muster", "api-key", "create", "controller", "--role", "editor", "--group", "edge"))
	c.write("envoy.yaml", must(t, "", "muster", "bootstrap", "envoy", "-g", "edge", "--servers", "127.0.0.1:7943", "--admin-port", "0"))
	c.kubectl(t, "", "create", "-f", "testdata/install.yaml", "-f", "testdata/rbac.yaml")
	c.controller = c.startController()
}

func (c *cluster) startController(flags ...string) *process {
	return c.start("controller", `muster ingress -g edge --kubeconfig controller.yaml --api-key-file controller.key
		--namespace muster --service envoy --workload deployment/envoy `+strings.Join(flags, " "))
}

type process struct {
	*os.Process
	wait func() error
}

func (p *process) stop(signal os.Signal) error {
	_ = p.Signal(signal) // it may have ended
	return p.wait()
}

// start runs a command line until the cluster ends. A failed test shows the end of its log.
func (c *cluster) start(name, line string) *process {
	words := strings.Fields(line)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Dir, cmd.Stderr = c.dir, c.log(name)
	check(c.t, cmd.Start())
	p := &process{cmd.Process, sync.OnceValue(cmd.Wait)}
	c.t.Cleanup(func() { _ = p.stop(os.Kill) })
	return p
}

func (c *cluster) log(name string) *os.File {
	dir := c.dir
	if *logs != "" {
		dir = *logs
	}
	file, err := os.CreateTemp(dir, name+"-*.log")
	check(c.t, err)
	c.t.Cleanup(func() {
		if text, _ := os.ReadFile(file.Name()); c.t.Failed() && *logs == "" {
			c.t.Logf("%s:\n%s", name, text[max(0, len(text)-2000):])
		}
		file.Close()
	})
	return file
}

func (c *cluster) write(name, text string) {
	check(c.t, os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600))
}

func (c *cluster) kubectl(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	return must(t, stdin, "kubectl", args...)
}

func (c *cluster) apply(t *testing.T, manifests ...string) {
	t.Helper()
	c.kubectl(t, "---\n"+strings.Join(manifests, "\n---\n"), "apply", "--server-side", "--force-conflicts", "--validate=false", "-f", "-")
}

// await waits until what kubectl shows of objects at a JSONPath holds a text, and returns it.
func (c *cluster) await(t *testing.T, objects, path, want string) (got string) {
	t.Helper()
	eventually(t, objects+" has "+want, func() (err error) {
		got, err = run("", "kubectl", append([]string{"get", "-o", "jsonpath=" + path}, strings.Fields(objects)...)...)
		return holds(got, err, want)
	})
	return got
}

func holds(got string, err error, want string) error {
	if err == nil && !strings.Contains(got, want) {
		return fmt.Errorf("got %q", got)
	}
	return err
}

func run(stdin, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(stdin), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func must(t *testing.T, stdin, program string, args ...string) string {
	t.Helper()
	out, err := run(stdin, program, args...)
	check(t, err)
	return out
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, try func() error) {
	t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); ; time.Sleep(250 * time.Millisecond) {
		err := try()
		if err == nil {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("waiting until %s: %v", what, err)
		}
	}
}
