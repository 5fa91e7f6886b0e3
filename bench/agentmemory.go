package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/musterhq/muster/test/e2e/control"
)

// agentMemory measures what an agent keeps for routes that need none of its plugins.
func (r *runner) agentMemory(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	routes := r.size(5000, 300)
	var perRoute []float64
	for range r.size(max(r.samples/3, 1), 1) {
		bytes, err := r.agentGrowth(ctx, 50, routes)
		if err != nil {
			return err
		}
		perRoute = append(perRoute, bytes/1024/float64(routes-50))
	}
	r.report.set("agent", fmt.Sprintf("An agent's memory per route, %d plain routes", routes), "muster", "KB", perRoute)
	return nil
}

// agentGrowth returns by how many bytes an agent grows from one number of routes to another.
func (r *runner) agentGrowth(ctx context.Context, few, many int) (float64, error) {
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	dev, err := control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(dir, "dev")})
	if err != nil {
		return 0, err
	}
	defer dev.Close()
	plain, secure, err := twoPorts()
	if err != nil {
		return 0, err
	}
	admin, err := freePort()
	if err != nil {
		return 0, err
	}
	agent, err := control.StartAgent(r.muster, dir, "default", "envoy", dev.XDSAddr(), "--envoy", r.envoy, "--shutdown-delay", "0s", "--admin-port", fmt.Sprint(admin),
		"--http-addr", plain, "--https-addr", secure)
	if err != nil {
		return 0, err
	}
	defer func() { _ = agent.Stop() }()
	var sizes [2]float64
	for i, routes := range []int{few, many} {
		if _, err := dev.CLI(ctx, plainRoutes(routes), "apply", "-f", "-"); err != nil {
			return 0, err
		}
		err := until(ctx, "Envoy has the routes", func() bool {
			status, err := dev.CLI(ctx, "", "dp", "status")
			return err == nil && strings.Contains(status, " SYNCED ")
		})
		if err != nil {
			return 0, fmt.Errorf("%w: %s", err, agent.Output())
		}
		time.Sleep(time.Duration(r.size(8, 0)) * time.Second)
		if sizes[i], err = anonymousPSS(agent.Pid()); err != nil {
			return 0, err
		}
	}
	return sizes[1] - sizes[0], nil
}

// plainRoutes returns routes without plugins. Each has its own node, and ten share a host.
func plainRoutes(n int) string {
	var text strings.Builder
	text.WriteString("services:\n")
	for i := range n {
		fmt.Fprintf(&text, "- {id: s%d, hosts: [h%d.example.com], upstream: {nodes: {'127.0.%d.%d:80': 1}}, routes: [{id: r%[1]d, uris: [/p%[1]d/*]}]}\n", i, i/10, i/250, i%250+1)
	}
	return text.String()
}

// anonymousPSS returns the proportional set size of a process in bytes, without the files that it maps.
func anonymousPSS(pid int) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/smaps_rollup", pid))
	if err != nil {
		return 0, err
	}
	var kilobytes float64
	_, rest, _ := strings.Cut(string(text), "Pss_Anon:")
	_, err = fmt.Sscan(rest, &kilobytes)
	return kilobytes * 1024, err
}
