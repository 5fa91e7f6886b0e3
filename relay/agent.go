package relay

import (
	"errors"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// What the plugins in an agent need of its relay.

// Metrics returns the registry of the ops port.
func (r *Relay) Metrics() prometheus.Registerer { return r.metrics.registry }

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

// secretWatch calls Config.OnSecret.
type secretWatch struct {
	mu   sync.Mutex // a group that takes the name of a deleted one has another subscription
	last *snapshot.Set
}

func (w *secretWatch) update(cfg *Config, s *snapshot.Snapshot) {
	if cfg.OnSecret == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	next := s.Set(wire.SecretType, snapshot.View{})
	for name, r := range next.Changes(w.last) {
		var body []byte
		if r != nil {
			if w.had(r) {
				continue
			}
			body = r.Body
		}
		if err := cfg.OnSecret(name, body); err != nil {
			cfg.Logger.Error("cannot use the configuration of a plugin", "name", name, "error", err)
		}
	}
	w.last = next
}

// had reports whether only the version of a secret is new.
func (w *secretWatch) had(r *snapshot.Resource) bool {
	if w.last == nil {
		return false
	}
	old, found := w.last.Get(r.Name)
	return found && old.SameContent(r)
}
