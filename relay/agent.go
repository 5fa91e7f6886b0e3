package relay

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// What an agent needs of its relay.

// Metrics returns the registry of the ops port.
func (r *Relay) Metrics() prometheus.Registerer { return r.metrics.registry }

// MetricsHandler serves that registry, for an agent that has its own ops port.
func (r *Relay) MetricsHandler() http.Handler { return r.metricsHandler() }

// ListenerRejected reports whether the agent's data plane has rejected the latest version of a listener.
func (r *Relay) ListenerRejected(name string) bool {
	for group := range r.fleet.Counts() {
		for _, plane := range r.fleet.List(group, fleet.ListOptions{IDs: []string{r.cfg.ID}}) {
			for _, refusal := range plane.GetRefusals() {
				if refusal.GetTypeUrl() == wire.ListenerType && refusal.GetResourceName() == name {
					return true
				}
			}
		}
	}
	return false
}

// HasRevision reports whether the agent's data plane has responded to a revision above 0, which a group
// has from its first commit. A response that rejects some resources counts, because the others are served.
func (r *Relay) HasRevision() bool {
	for group := range r.fleet.Counts() {
		for _, plane := range r.fleet.List(group, fleet.ListOptions{IDs: []string{r.cfg.ID}}) {
			if plane.GetRevision() > 0 || plane.GetGroupRevision() > 0 && len(plane.GetRefusals()) > 0 {
				return true
			}
		}
	}
	return false
}

// Served returns the configuration of the agent's data plane, or nil, and whether a rollout or a watch wants its
// requests counted.
func (r *Relay) Served() (snap *snapshot.Snapshot, counts bool) {
	if len(r.cfg.Groups) == 0 {
		return nil, false
	}
	group, _, _ := r.groups.find(r.cfg.Groups[0], false)
	snap = r.groups.hub.Current(group, r.cfg.ID)
	return snap, snap.CountsForRollout(r.cfg.ID) || r.xds.Watches(group, r.cfg.ID)
}

// listenUnix opens a socket for the process's user and group. It replaces one that a killed agent has left.
func listenUnix(path string) (net.Listener, error) {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if conn, err := net.Dial("unix", path); err == nil {
			_ = conn.Close()
			return nil, fmt.Errorf("another process listens on %s", path)
		}
		_ = os.Remove(path) // or Listen fails
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	if err := os.Chmod(path, 0o660); err != nil {
		return nil, errors.Join(err, ln.Close())
	}
	return ln, nil
}

// Conn returns the connection to an upstream that the relay follows at the moment. The caller must
// call release afterwards and say whether the connection failed.
func (r *Relay) Conn() (conn grpc.ClientConnInterface, release func(failed bool), err error) {
	r.groups.mu.Lock()
	defer r.groups.mu.Unlock()
	for _, sub := range r.groups.groups {
		if conn, release, err = sub.client.Conn(); err == nil {
			return conn, release, nil
		}
	}
	return nil, nil, errors.New("no upstream is connected")
}
