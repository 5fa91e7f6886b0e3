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

// compareLogging measures both releases in turn, on a route that has the given plugins.
func (r *runner) compareLogging(ctx context.Context, row, plugins string) error {
	node, err := startNode()
	if err != nil {
		return err
	}
	defer node.Close()
	config := fmt.Sprintf("routes: [{id: r, uri: /s0/x, plugins: %s, upstream: {nodes: {%q: 1}}}]", plugins, node.Addr())
	var agents []*loggingAgent
	for _, binary := range []string{r.muster, r.released} {
		agent := &loggingAgent{}
		defer agent.stop()
		if err := agent.start(ctx, binary, r.envoy, config); err != nil {
			return fmt.Errorf("%s: %w", binary, err)
		}
		agents = append(agents, agent)
	}
	// The machine's speed drifts by more than the target allows, so a sample adds up many short turns.
	turns, requests := r.size(20, 2), 800
	cpu := make([][]float64, len(agents))
	for sample := range r.samples + 1 {
		sums := make([]float64, len(agents))
		for turn := range turns * len(agents) {
			i := (turn + turn/len(agents)) % len(agents) // each goes first equally often
			seconds, err := agents[i].sample(requests)
			if err != nil {
				return err
			}
			sums[i] += seconds * 1e6 / float64(turns)
		}
		for i, sum := range sums {
			if sample > 0 { // the first warms up
				cpu[i] = append(cpu[i], sum)
			}
		}
	}
	r.compare("accesslog", row, "µs", cpu[0], cpu[1], 1.05)
	return nil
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

// sample sends n requests, a multiple of proxyClients, and returns the CPU time of both processes for one, in seconds.
func (a *loggingAgent) sample(n int) (float64, error) {
	before, early := cpuOf(a.envoy)
	agent, err := a.agent.sample(n)
	after, late := cpuOf(a.envoy)
	return agent + (after-before)/float64(n), errors.Join(early, err, late)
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
