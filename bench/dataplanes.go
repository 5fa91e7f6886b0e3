package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/test/e2e/control"
)

// dataPlane is an embedded gateway, or an Envoy with its agent.
type dataPlane struct {
	*proxy
	pids    []int
	metrics string // the URL of its plugins' metrics
}

// onDataPlanes measures both kinds of data plane in turn, as processes of their own. The
// configuration needs a route for /s0/x.
func (r *runner) onDataPlanes(ctx context.Context, config string, measure func(dataPlane) error) error {
	if r.muster == "" || r.envoy == "" {
		return errors.New("it needs -muster and -envoy")
	}
	dir, err := os.MkdirTemp("", "muster-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	dev, err := control.StartDev(ctx, control.DevConfig{Binary: r.muster, DataDir: filepath.Join(dir, "dev")})
	if err != nil {
		return err
	}
	defer dev.Close()
	if _, err := dev.CLI(ctx, config, "sync", "-f", "-", "--yes"); err != nil {
		return err
	}
	ops, err := freePort()
	if err != nil {
		return err
	}
	status, err := freePort()
	if err != nil {
		return err
	}
	agent, err := control.StartAgent(r.muster, dir, "default", "envoy", dev.XDSAddr(), "--ops-addr", loopback(ops))
	if err != nil {
		return err
	}
	defer agent.Kill()
	gateway, err := startProxy(ctx, filepath.Join(dir, "gateway.out"), r.muster, func(port int) ([]string, error) {
		return []string{
			"gateway", "--group", "default", "--servers", dev.XDSAddr(),
			"--http-addr", loopback(port), "--https-addr", loopback(0), "--ops-addr", loopback(status),
		}, nil
	})
	if err != nil {
		return err
	}
	defer gateway.stop()
	envoy, err := startProxy(ctx, filepath.Join(dir, "envoy.out"), r.envoy, func(port int) ([]string, error) {
		text, err := bootstrap.Envoy{
			Group: "default", NodeID: agent.ID, Servers: []string{agent.XDSAddr}, AgentSocket: filepath.Join(agent.Dir, "agent.sock"),
			ListenAddress: "127.0.0.1", HTTPPort: port,
		}.YAML()
		if err != nil {
			return nil, err
		}
		return (&proxyRun{dir: dir}).envoyArguments("envoy.yaml", string(text))
	})
	if err != nil {
		return err
	}
	defer envoy.stop()
	gateway.name, envoy.name = "embedded gateway", "Envoy and agent"
	return errors.Join(
		measure(dataPlane{gateway, []int{gateway.cmd.Process.Pid}, "http://" + loopback(status) + "/metrics"}),
		measure(dataPlane{envoy, []int{envoy.cmd.Process.Pid, agent.Pid()}, "http://" + loopback(ops) + "/metrics"}),
	)
}
