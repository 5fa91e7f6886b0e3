//go:build cluster && linux

package test

import (
	"fmt"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"

	muster "github.com/musterhq/muster/internal/release"
)

// installPrevious installs the previous release, with a controller's group and the group files. Both have level 6.
func (c release) installPrevious() {
	t, old := c.t, filepath.Join(c.dir, "previous.tgz")
	must(t, "", "git", "-C", "../..", "archive", "--prefix=muster/", "--output", old, muster.PreviousCommit+":"+chartDir)
	// There is no Ingress yet, and the group files has no route, but their Envoys become ready.
	c.helm("install muster " + old + smallValues + quickStop + complete + " --set image=" + previousImage + ",groupDefaults.level=6,groups.files.replicas=1")
	c.write("ca.pem", c.entry("authority", "tls.crt"))
	t.Setenv("MUSTER_CA_FILE", filepath.Join(c.dir, "ca.pem"))
	t.Setenv("MUSTER_API_KEY", c.entry("keys", "api-key"))
	c.addConsumer("before")
	c.kubectl(t, "", "create", "ingress", "shop", "--class", "muster", "--rule", "shop.test/*=shop:80")
	c.await(t, "deployment/shop", "{.status.readyReplicas}", "3")
	c.await(t, "gatewayclass/muster", `{.status.conditions[?(@.type=="Accepted")].status}`, "True")
	c.serves()
}

func (c release) upgradeFromPrevious() {
	const upgrade = "upgrade muster " + chart + " --reuse-values --set image=muster"
	t, keys := c.t, c.keys()
	if _, err := run("", "helm", strings.Fields(upgrade+" -n muster")...); err == nil || !strings.Contains(err.Error(), "raise it to 7") {
		t.Fatalf("an upgrade with the value level=6: %v", err)
	}

	c.helm(upgrade + ",groupDefaults.level=0")
	var first corev1.Pod
	eventually(t, "doctor at the first upgraded server names the group files", func() error {
		upgraded, err := c.upgradedServers()
		if err != nil || len(upgraded) != 1 {
			return fmt.Errorf("%d servers are upgraded, error: %w", len(upgraded), err)
		}
		first = upgraded[0]
		report, err := run("", "muster", "doctor", "--addr", first.Status.PodIP)
		if err == nil {
			return fmt.Errorf("doctor passes: %s", report)
		}
		return holds(strings.Join(strings.Fields(report), " "), nil, "muster group update files --level 7")
	})
	c.addConsumer("stopped")
	c.serves()
	if passes(first.Status.PodIP, first.Spec.Containers[0].ReadinessProbe) {
		t.Fatal("the first upgraded server is ready beside a group of level 6")
	}

	// The controller's group keeps level 6, and stops no server.
	eventually(t, "the previous release raises the group files", func() error {
		_, err := run("", filepath.Join(*previous, "muster"), "group", "update", "files", "--level", "7", "--addr", strings.Join(c.ready("server"), ","))
		return err
	})
	for _, server := range []string{"2", "1", "0"} {
		c.await(t, "-n muster pod/muster-server-"+server, `[{.spec.containers[0].image}] {.status.conditions[?(@.type=="Ready")].status}`, "[muster] True")
		c.serves()
	}

	c.muster("group update default --add-label muster/accept-upgrade="+muster.Current.String(), "updated")
	c.helm(upgrade + complete)
	if c.keys() != keys {
		t.Error("the upgrade has changed a key")
	}
	c.muster("dp status --state synced", "envoy/"+envoyVersion)
	c.muster("dp status -g files --state synced", "envoy/"+envoyVersion)
	c.serves()
	c.serversAgree("default", "shop.test")
	c.serversAgree("files", "username: before", "username: stopped")
}

// upgradedServers returns the running servers that have the new image.
func (c release) upgradedServers() (upgraded []corev1.Pod, err error) {
	pods, err := c.pods("server")
	for _, pod := range pods {
		if pod.Spec.Containers[0].Image != previousImage && pod.Status.PodIP != "" {
			upgraded = append(upgraded, pod)
		}
	}
	return upgraded, err
}

// addConsumer writes to the group files.
func (c release) addConsumer(username string) {
	c.t.Helper()
	eventually(c.t, "a write is acknowledged", func() error {
		_, err := run("consumers: [{username: "+username+"}]", "muster", "apply", "-g", "files", "-f", "-", "--addr", strings.Join(c.ready("server"), ","))
		return err
	})
}

// serversAgree waits until all three servers have applied the same revision and objects of a group, which contain some texts.
func (c release) serversAgree(group string, texts ...string) {
	c.t.Helper()
	eventually(c.t, "the servers agree on the group "+group, func() error {
		servers := map[string]int{} // by their dump
		for _, ip := range c.ready("server") {
			dump, err := run("", "muster", "dump", "-g", group, "--stale", "--addr", ip)
			for _, text := range texts {
				err = holds(dump, err, text)
			}
			if err != nil {
				return err
			}
			servers[dump]++
			if servers[dump] == 3 {
				return nil
			}
		}
		return fmt.Errorf("the dumps are %v", servers)
	})
}
