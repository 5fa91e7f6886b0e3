package e2e

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/e2e/ports"
)

// withAgents begins the names of groups whose Envoys have agents.
const withAgents = "agent-"

// agentHere is a `muster agent` in this process.
type agentHere struct {
	addr, ops, socket string
	start, stop       func()
}

func (s *site) agentHere(t testing.TB, group, nodeID string) *agentHere {
	t.Helper()
	port, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	ops, err := ports.Free()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.MkdirTemp("", "agent") // the path of t.TempDir may be too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	a := &agentHere{addr: loopback(port), ops: loopback(ops), socket: filepath.Join(dir, "agent.sock")}
	a.start = func() {
		ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
		var running sync.WaitGroup
		a.stop = func() { cancel(); running.Wait() }
		running.Go(func() {
			if _, err := (&control.API{Home: dir}).CLI(ctx, "", "agent", "--group", group, "--node-id", nodeID, "--log-level", "error",
				"--servers", strings.Join(s.XDSAddrs, ","), "--xds-addr", a.addr, "--ops-addr", a.ops, "--data-dir", dir); err != nil {
				t.Error(err)
			}
		})
		if err := eventually(ctx, ackTimeout, func() error {
			conn, err := net.Dial("unix", a.socket)
			if err != nil {
				return err
			}
			return conn.Close()
		}); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		a.stop()
		_ = os.RemoveAll(dir)
	})
	a.start()
	return a
}
