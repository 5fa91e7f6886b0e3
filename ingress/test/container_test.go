//go:build cluster && linux

package test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// runChartPod runs a pod of the chart as its spec says: each container as its user, with a network
// and a root directory of its own, in which only volumes can be written. A container that fails,
// fails the test, unless k.restarts is set.
func (k *kubelet) runChartPod(life context.Context, pod *corev1.Pod, ip string) error {
	report := func(phase corev1.PodPhase, ready corev1.ConditionStatus) error {
		_, err := k.kube.CoreV1().Pods(pod.Namespace).Patch(life, pod.Name, types.MergePatchType, fmt.Appendf(nil,
			`{"status": {"phase": %q, "podIP": %q, "podIPs": [{"ip": %[2]q}], "conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": %q}]}}`,
			phase, ip, ready, time.Now().Format(time.RFC3339)), metav1.PatchOptions{}, "status")
		return err
	}
	log, main := k.log(pod.Name), pod.Spec.Containers[0]
	var readiness sync.WaitGroup
	defer readiness.Wait()
	life, end := context.WithCancel(life)
	defer end()
	for _, c := range pod.Spec.InitContainers {
		if err := k.runContainer(life, pod, c, ip, log, func() error { return nil }); err != nil {
			return err
		}
	}
	started := sync.OnceValue(func() error {
		if err := report("Running", "False"); err != nil {
			return err
		}
		readiness.Go(func() {
			if until(life, func() bool {
				return passes(ip, main.StartupProbe) && passes(ip, main.LivenessProbe) && passes(ip, main.ReadinessProbe)
			}) == nil && main.ReadinessProbe != nil {
				_ = report("Running", "True") // it may be gone
			}
		})
		return nil
	})
	for {
		err := k.runContainer(life, pod, main, ip, log, started)
		if err == nil {
			break
		} else if life.Err() != nil || !k.restarts.Load() {
			return err
		}
		time.Sleep(2 * time.Second)
	}
	err := report("Succeeded", "False")
	<-life.Done()
	return err
}

// runContainer waits for a container's image and Secrets, calls starting, and runs the container until it
// exits. The end of life starts its preStop hook.
func (k *kubelet) runContainer(life context.Context, pod *corev1.Pod, c corev1.Container, ip string, log *os.File, starting func() error) error {
	var script string
	var env []string
	if err := until(life, func() bool {
		var err error
		if script, env, err = k.prepare(life, pod, c); err != nil {
			time.Sleep(time.Second)
		}
		return err == nil
	}); err != nil {
		return err
	}
	if c.Name == pod.Spec.Containers[0].Name {
		script = strings.TrimSuffix(joinBridge, "exec echo-basic") + "ip link set lo up\n" + script
	}
	if err := starting(); err != nil {
		return err
	}
	if c.Command == nil {
		c.Command = []string{"/muster"}
	}
	cmd := exec.CommandContext(life, "sh", "-ec", script, "pod", ip)
	for _, arg := range slices.Concat(c.Command, c.Args) {
		for _, variable := range env {
			name, value, _ := strings.Cut(variable, "=")
			arg = strings.ReplaceAll(arg, "$("+name+")", value)
		}
		cmd.Args = append(cmd.Args, arg)
	}
	cmd.Env, cmd.Stdout, cmd.Stderr = env, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS, Unshareflags: syscall.CLONE_NEWNS}
	cmd.WaitDelay = time.Duration(*pod.Spec.TerminationGracePeriodSeconds) * time.Second
	cmd.Cancel = func() error {
		k.preStop(c)
		return cmd.Process.Signal(syscall.SIGTERM)
	}
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("container %s: %w", c.Name, err)
	}
	return nil
}

// prepare fills a container's volumes. It returns its variables, and a script that runs its
// arguments, from the second on, in the container.
func (k *kubelet) prepare(ctx context.Context, pod *corev1.Pod, c corev1.Container) (script string, env []string, err error) {
	dir, security := filepath.Join(k.dir, string(pod.UID)), pod.Spec.SecurityContext
	add := func(format string, args ...any) { script += fmt.Sprintf(format+"\n", args...) }
	add(`bind() { mkdir -p "$(dirname ".$2")"; if [ -d "$1" ]; then mkdir -p ".$2"; else touch ".$2"; fi; mount --bind -o "${3:-ro}" "$1" ".$2"; }
		umask 022; mkdir -p %[1]q; cd %[1]q; mkdir -p proc dev/shm; chmod 1777 dev/shm; mount -t proc proc proc; hostname %s
		for path in /lib /lib64 /dev/null; do [ ! -e $path ] || bind $path $path; done; bind %q /etc/hosts`, dir+"/root-"+c.Name, pod.Name, k.dir+"/hosts")
	switch c.Image {
	case "envoyproxy/envoy:" + envoyTag, "envoyproxy/envoy:" + otherEnvoyTag:
		envoy, _ := filepath.Abs(filepath.Join(*envoys, envoyVersion, "envoy"))
		add("bind %q /usr/local/bin/envoy", envoy)
	case previousImage:
		programs, _ := filepath.Abs(*previous)
		add(`for program in muster muster-ingress; do bind %q/$program /$program; done`, programs)
	case "muster":
		add(`for program in muster muster-ingress; do bind "$(command -v $program)" /$program; done`)
	default:
		return "", nil, fmt.Errorf("the image %s cannot be pulled", c.Image)
	}
	for _, mount := range c.VolumeMounts {
		volume := pod.Spec.Volumes[slices.IndexFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == mount.Name })]
		from, mode := filepath.Join(dir, volume.Name), "rw"
		if claim := volume.PersistentVolumeClaim; claim != nil {
			bound, err := k.kube.CoreV1().PersistentVolumeClaims(pod.Namespace).Get(ctx, claim.ClaimName, metav1.GetOptions{})
			if err != nil {
				return "", nil, err
			}
			from = filepath.Join(k.dir, string(bound.UID))
		}
		err = errors.Join(err, k.mount(ctx, pod.Namespace, volume, from))
		if volume.Secret != nil || volume.ConfigMap != nil {
			add("chmod 644 %q/*", from)
			mount.ReadOnly = true
		}
		if mount.ReadOnly {
			mode = "ro"
		}
		add("chgrp %d %q; chmod 2770 %[2]q; bind %[2]q %s %s", *security.FSGroup, from, mount.MountPath, mode)
	}
	if account := pod.Spec.ServiceAccountName; account != "" && err == nil {
		token, err := k.kube.CoreV1().ServiceAccounts(pod.Namespace).CreateToken(ctx, account, &authenticationv1.TokenRequest{}, metav1.CreateOptions{})
		if err != nil {
			return "", nil, err
		}
		add("at=var/run/secrets/kubernetes.io/serviceaccount; mkdir -p $at; printf %s >$at/token; printf %s >$at/namespace; cat %q >$at/ca.crt",
			token.Status.Token, pod.Namespace, k.dir+"/certs/apiserver.crt")
	}
	for _, setting := range security.Sysctls {
		if name, ofNetwork := strings.CutPrefix(setting.Name, "net."); ofNetwork { // others would be the machine's
			add("echo %s >proc/sys/net/%s", setting.Value, strings.ReplaceAll(name, ".", "/"))
		}
	}
	add(`shift; exec chroot --userspec %d:%d . "$@"`, *security.RunAsUser, *security.RunAsGroup)
	env = []string{"PATH=" + os.Getenv("PATH"), "HOME=/", "GODEBUG=netdns=go", "KUBERNETES_SERVICE_HOST=" + nodeIP, "KUBERNETES_SERVICE_PORT=6443"}
	for _, v := range c.Env {
		switch from := v.ValueFrom; {
		case from == nil:
		case from.FieldRef != nil:
			v.Value = map[string]string{"metadata.name": pod.Name}[from.FieldRef.FieldPath]
		case err == nil:
			v.Value, err = k.secret(ctx, pod.Namespace, from.SecretKeyRef.Name, from.SecretKeyRef.Key)
		}
		env = append(env, v.Name+"="+v.Value)
	}
	return script, env, err
}

func (c *cluster) secret(ctx context.Context, namespace, name, key string) (string, error) {
	secret, err := c.kube.CoreV1().Secrets(namespace).Get(ctx, name, metav1.GetOptions{})
	if err == nil && secret.Data[key] == nil {
		err = fmt.Errorf("no %s in Secret %s", key, name)
	}
	return string(secret.Data[key]), err
}

func passes(ip string, probe *corev1.Probe) bool {
	if probe == nil {
		return true
	}
	if probe.TCPSocket != nil {
		conn, err := net.DialTimeout("tcp", ip+":"+probe.TCPSocket.Port.String(), time.Second)
		return err == nil && conn.Close() == nil
	}
	client := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true, DisableKeepAlives: true,
	}}
	resp, err := client.Get(fmt.Sprintf("%s://%s:%s%s", probe.HTTPGet.Scheme, ip, &probe.HTTPGet.Port, probe.HTTPGet.Path))
	return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
}

// serveNames stands in for the cluster's DNS: the pods' /etc/hosts leads a Service to its ready pods.
func (c *cluster) serveNames() {
	var writing sync.WaitGroup
	c.t.Cleanup(writing.Wait)
	writing.Go(func() {
		last := ""
		_ = until(c.t.Context(), func() bool {
			all, err := c.kube.DiscoveryV1().EndpointSlices("").List(c.t.Context(), metav1.ListOptions{})
			hosts := ""
			for _, slice := range all.Items {
				name := slice.Labels[discoveryv1.LabelServiceName] + "." + slice.Namespace + ".svc.cluster.local"
				for _, e := range slice.Endpoints {
					if *e.Conditions.Ready && e.Hostname != nil {
						hosts += e.Addresses[0] + " " + *e.Hostname + "." + name + "\n"
					} else if *e.Conditions.Ready {
						hosts += e.Addresses[0] + " " + name + "\n"
					}
				}
			}
			if err == nil && hosts != last && os.WriteFile(c.dir+"/hosts", []byte(hosts), 0o644) == nil {
				last = hosts
			}
			return false
		})
	})
}
