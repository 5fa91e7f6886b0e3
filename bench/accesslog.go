package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"github.com/musterhq/muster/test/e2e/control"
)

// accessLog measures the CPU that an Envoy and its agent together take for a logged request, beside those of a
// release whose Envoy writes its logs itself.
func (r *runner) accessLog(ctx context.Context) error {
	if r.muster == "" || r.envoy == "" || r.released == "" {
		return errors.New("it needs -muster, -released and -envoy")
	}
	if err := r.compareLogging(ctx, "Access log", "{}"); err != nil {
		return err
	}
	return r.compareLogging(ctx, "Access log and `file-logger`", "{file-logger: {path: logs/file.log}}")
}

// compareLogging measures both releases on a route that has the given plugins. The machine's speed drifts by more than
// the target allows, so the ratio is taken within each sample.
func (r *runner) compareLogging(ctx context.Context, row, plugins string) error {
	node, err := startNode()
	if err != nil {
		return err
	}
	defer node.Close()
	config := fmt.Sprintf("routes: [{id: r, uri: /s0/x, plugins: %s, upstream: {nodes: {%q: 1}}}]", plugins, node.Addr())
	var measured, baseline []float64
	for range r.samples {
		// One Envoy can be 10% faster than another for as long as it runs, so a sample is the mean of several starts.
		starts := r.size(3, 1)
		var current, released float64
		for range starts {
			cpu, err := r.measureLogging(ctx, config)
			if err != nil {
				return err
			}
			current += cpu[0] * 1e6 / float64(starts)
			released += cpu[1] * 1e6 / float64(starts)
		}
		measured, baseline = append(measured, current), append(baseline, released)
	}
	paired := ratios(measured, baseline)
	r.report.set("accesslog", row, "Measured", "µs", measured)
	r.report.set("accesslog", row, "Baseline", "µs", baseline)
	r.report.set("accesslog", row, "Ratio", "", paired)
	r.report.gate("accesslog", row+", ratio", median(paired), 1.05)
	return nil
}

// measureLogging starts the current program and the release, and returns their seconds of CPU per request.
func (r *runner) measureLogging(ctx context.Context, config string) ([]float64, error) {
	var agents []*loggingAgent
	for _, binary := range []string{r.muster, r.released} {
		agent := &loggingAgent{}
		defer agent.stop()
		if err := agent.start(ctx, binary, r.envoy, config); err != nil {
			return nil, fmt.Errorf("%s: %w", binary, err)
		}
		agents = append(agents, agent)
	}
	if _, err := alternateLoad(agents, 2); err != nil { // warms up
		return nil, err
	}
	return alternateLoad(agents, r.size(12, 2))
}

// alternateLoad sends requests to each agent in a number of short turns, and returns its seconds of CPU per request.
// That includes what it takes during the turns of the others, because logs are written with a delay.
func alternateLoad(agents []*loggingAgent, turns int) ([]float64, error) {
	const requests = 25 * proxyClients
	before, err := agentTimes(agents)
	if err != nil {
		return nil, err
	}
	for turn := range turns * len(agents) {
		next := agents[(turn+turn/len(agents))%len(agents)] // each goes first equally often
		if _, err := next.agent.sample(requests); err != nil {
			return nil, err
		}
	}
	cpu, err := agentTimes(agents)
	for i := range cpu {
		cpu[i] = (cpu[i] - before[i]) / float64(turns*requests)
	}
	return cpu, err
}

// agentTimes returns the seconds of CPU that each agent and its Envoy have taken together.
func agentTimes(agents []*loggingAgent) ([]float64, error) {
	times := make([]float64, len(agents))
	for i, a := range agents {
		for _, pid := range []int{a.agent.cmd.Process.Pid, a.envoy} {
			seconds, err := cpuOf(pid)
			if err != nil {
				return nil, err
			}
			times[i] += seconds
		}
	}
	return times, nil
}

// loggingAgent is a development server, and an agent with an Envoy whose logs go to files.
type loggingAgent struct {
	dir   string
	dev   *control.Dev
	agent *proxy
	envoy int // its process id
}

// start returns when Envoy passes requests on. Call stop even if it fails.
func (a *loggingAgent) start(ctx context.Context, binary, envoy, config string) (err error) {
	if a.dir, err = os.MkdirTemp("", "muster-bench-"); err != nil {
		return err
	}
	if a.dev, err = control.StartDev(ctx, control.DevConfig{Binary: binary, DataDir: filepath.Join(a.dir, "dev")}); err != nil {
		return err
	}
	if _, err := a.dev.CLI(ctx, config, "apply", "-f", "-"); err != nil {
		return err
	}
	secure, admin, err := twoPorts()
	if err != nil {
		return err
	}
	_, adminPort, _ := net.SplitHostPort(admin) // twoPorts returns valid addresses
	a.agent, err = startProxy(ctx, filepath.Join(a.dir, "agent.out"), binary, func(port int) ([]string, error) {
		return []string{
			"agent", "--group", "default", "--node-id", "envoy", "--servers", a.dev.XDSAddr(), "--data-dir", filepath.Join(a.dir, "agent"),
			"--envoy", envoy, "--log-dir", a.dir, "--http-addr", "127.0.0.1:" + strconv.Itoa(port), "--https-addr", secure, "--admin-port", adminPort,
			"--", "--concurrency", "1",
		}, nil
	})
	if err != nil {
		return err
	}
	a.envoy, err = childOf(a.agent.cmd.Process.Pid)
	return err
}

func (a *loggingAgent) stop() {
	if a.agent != nil {
		a.agent.stop()
	}
	if a.dev != nil {
		a.dev.Close()
	}
	_ = os.RemoveAll(a.dir)
}
