//go:build cluster && linux

package test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
)

// The images that can be pulled. Both of Envoy's tags run the one version that the suites install.
const (
	envoyVersion  = "1.40.2"
	envoyTag      = "v" + envoyVersion
	otherEnvoyTag = "v1.40.0" // the default of the previous release's chart
	previousImage = "muster:previous"
)

// kubelet stands in for scheduler and kubelet. The image envoy:TAG is Envoy, or with
// -data-plane the gateway, on the node's network. Every other is the conformance suite's echo server in a
// network namespace of its own.
type kubelet struct {
	*cluster
	plane    atomic.Pointer[os.Process] // the newest data plane
	planeLog *os.File
	logs     sync.Map    // of *podLog, by the pod's name
	restarts atomic.Bool // whether the chart's containers may fail
}

func startKubelet(c *cluster) *kubelet {
	k, ctx := &kubelet{cluster: c, planeLog: c.log(*dataPlane)}, c.t.Context()
	mux := http.NewServeMux()
	mux.HandleFunc("/containerLogs/{namespace}/{pod}/{container}", k.serveLog)
	socket, err := net.Listen("tcp", nodeIP+":10250")
	check(c.t, err)
	server := &httptest.Server{Listener: socket, Config: &http.Server{Handler: mux}}
	server.StartTLS()
	c.t.Cleanup(server.Close)
	_, err = c.kube.CoreV1().Nodes().Create(ctx, &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: "node"}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: nodeIP}}},
	}, metav1.CreateOptions{})
	check(c.t, err)

	var tasks sync.WaitGroup
	c.t.Cleanup(tasks.Wait)
	ends, last := map[types.UID]context.CancelFunc{}, netip.MustParseAddr(nodeIP)
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(c.kube.CoreV1().RESTClient(), "pods", "", fields.Everything()), ObjectType: &corev1.Pod{},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc: func(o any) {
				pod, ip := o.(*corev1.Pod), last.Next()
				life, end := context.WithCancel(ctx)
				ends[pod.UID], last = end, ip
				tasks.Go(func() {
					if err := k.runPod(life, pod, ip.String()); err != nil && life.Err() == nil && !apierrors.IsNotFound(err) {
						c.t.Errorf("pod %s: %v", pod.Name, err)
					}
					_ = c.kube.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewDeleteOptions(0)) // the test may have ended
				})
			},
			UpdateFunc: func(_, o any) {
				if pod := o.(*corev1.Pod); pod.DeletionTimestamp != nil {
					ends[pod.UID]()
				}
			},
		},
	})
	tasks.Go(func() { informer.RunWithContext(ctx) })
	return k
}

// runPod runs a pod until life ends, and then for the time of its preStop hook.
func (k *kubelet) runPod(life context.Context, pod *corev1.Pod, ip string) error {
	pods, container := k.kube.CoreV1().Pods(pod.Namespace), pod.Spec.Containers[0]
	err := pods.Bind(life, &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: pod.Name}, Target: corev1.ObjectReference{Name: "node"}}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	if pod.Labels["app.kubernetes.io/name"] == "muster" {
		return k.runChartPod(life, pod, ip)
	}
	var cmd *exec.Cmd
	port := ":3000"
	if strings.HasPrefix(container.Image, "envoy:") {
		cmd = exec.Command(filepath.Join(*envoys, envoyVersion, "envoy"), "-c", filepath.Join(k.dir, "envoy.yaml"), "--service-node", pod.Name,
			"--disable-hot-restart", "--concurrency", "1", "--drain-time-s", "5", "-l", "warn")
		if *dataPlane == "gateway" {
			cmd = exec.Command("muster", "gateway", "-g", "edge", "--node-id", pod.Name, "--drain-time", "5s")
		}
		cmd.Stderr, ip, port = k.planeLog, nodeIP, ":9080"
	} else if cmd, err = k.echo(life, pod, ip); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	defer (&process{cmd.Process, cmd.Wait}).stop(os.Kill)
	if ip == nodeIP {
		k.plane.Store(cmd.Process)
	}
	if err := until(life, func() bool {
		if len(container.Ports) == 1 && container.Ports[0].Protocol == corev1.ProtocolUDP { // no test sends to it
			return true
		}
		conn, err := net.DialTimeout("tcp", ip+port, time.Second)
		return err == nil && conn.Close() == nil
	}); err != nil {
		return err
	}
	status := fmt.Sprintf(`{"status": {"phase": "Running", "podIP": %q, "podIPs": [{"ip": %[1]q}], "conditions": [{"type": "Ready", "status": "True"}]}}`, ip)
	if _, err := pods.Patch(life, pod.Name, types.MergePatchType, []byte(status), metav1.PatchOptions{}, "status"); err != nil {
		return err
	}
	<-life.Done()
	k.preStop(container)
	return nil
}

// preStop sleeps for the time of a container's hook, or until the test ends.
func (k *kubelet) preStop(c corev1.Container) {
	if c.Lifecycle != nil {
		ctx, cancel := context.WithTimeout(k.t.Context(), time.Duration(c.Lifecycle.PreStop.Sleep.Seconds)*time.Second)
		defer cancel()
		<-ctx.Done()
	}
}

func until(ctx context.Context, holds func() bool) error {
	return wait.PollUntilContextCancel(ctx, 200*time.Millisecond, true, func(context.Context) (bool, error) { return holds(), nil })
}

// joinBridge connects a new network namespace to that of process 1, the test, as the address $1.
const joinBridge = `ip link add name eth0 type veth peer name "$1" netns 1 && nsenter --target 1 --net ip link set dev "$1" master pods up &&
	ip addr add "$1/16" dev eth0 && ip link set eth0 up && exec echo-basic`

// echo returns the command of a pod. Variables that name files lead into a directory with its volumes.
func (k *kubelet) echo(ctx context.Context, pod *corev1.Pod, ip string) (*exec.Cmd, error) {
	root, container, log := filepath.Join(k.dir, pod.Name), pod.Spec.Containers[0], &podLog{}
	k.logs.Store(pod.Name, log)
	cmd := exec.Command("sh", "-c", joinBridge, "pod", ip)
	cmd.SysProcAttr, cmd.Stdout, cmd.Stderr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}, log, log
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	for _, v := range container.Env {
		if v.ValueFrom != nil {
			v.Value = map[string]string{"metadata.name": pod.Name, "metadata.namespace": pod.Namespace}[v.ValueFrom.FieldRef.FieldPath]
		} else if strings.HasPrefix(v.Value, "/") {
			v.Value = root + v.Value
		}
		cmd.Env = append(cmd.Env, v.Name+"="+v.Value)
	}
	for _, mount := range container.VolumeMounts {
		for _, volume := range pod.Spec.Volumes {
			if volume.Name != mount.Name {
				continue
			}
			if err := until(ctx, func() bool { return k.mount(ctx, pod.Namespace, volume, root+mount.MountPath) == nil }); err != nil {
				return nil, err
			}
		}
	}
	return cmd, nil
}

// mount writes the entries of a Secret or ConfigMap.
func (k *kubelet) mount(ctx context.Context, namespace string, volume corev1.Volume, dir string) error {
	files := map[string][]byte{}
	var items []corev1.KeyToPath
	if from := volume.Secret; from != nil {
		secret, err := k.kube.CoreV1().Secrets(namespace).Get(ctx, from.SecretName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		files, items = secret.Data, from.Items
	} else if from := volume.ConfigMap; from != nil {
		config, err := k.kube.CoreV1().ConfigMaps(namespace).Get(ctx, from.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		for name, text := range config.Data {
			files[name] = []byte(text)
		}
		items = from.Items
	}
	for _, item := range items {
		if files[item.Key] == nil {
			return fmt.Errorf("volume %s has no %s yet", volume.Name, item.Key)
		}
		files[item.Path] = files[item.Key]
	}
	err := os.MkdirAll(dir, 0o700)
	for name, data := range files {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), data, 0o600)
		}
	}
	return err
}

// podLog is what a pod wrote, and when. The suite looks there for mirrored requests.
type podLog struct {
	mu    sync.Mutex
	times []time.Time
	texts []string
}

func (l *podLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.times, l.texts = append(l.times, time.Now()), append(l.texts, string(p))
	return len(p), nil
}

func (l *podLog) since(start time.Time) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, at := range l.times {
		if !at.Before(start) {
			return strings.Join(l.texts[i:], "")
		}
	}
	return ""
}

func (k *kubelet) serveLog(w http.ResponseWriter, r *http.Request) {
	start, _ := time.Parse(time.RFC3339, r.FormValue("sinceTime")) // without one, all
	if log, found := k.logs.Load(r.PathValue("pod")); found {
		fmt.Fprint(w, log.(*podLog).since(start))
	}
}
