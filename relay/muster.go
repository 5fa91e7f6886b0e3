package relay

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// musterProtocol follows a group at a server or a relay, by whole revisions.
type musterProtocol struct {
	cfg  *Config
	grpc bool // for gRPC's own xDS clients
	// fallback makes the client use the fallback store.
	fallback func(*dataplane.Config)
}

func (p musterProtocol) configure(cfg *dataplane.Config, out publisher, log *slog.Logger) (stop func(), err error) {
	cfg.UserAgentName, cfg.CatchAllParts = wire.RelayAgent, true
	cfg.TypeURLs, cfg.Manifest, cfg.ManifestKeys = []string{wire.RelayedType}, dataplane.ManifestRequired, p.cfg.ManifestKeys
	cfg.CacheDir = filepath.Join(p.cfg.DataDir, groupsDir)
	if p.grpc {
		cfg.CacheDir = filepath.Join(p.cfg.DataDir, grpcDir)
		cfg.Metadata = map[string]any{wire.MetadataRelayedClients: wire.ClientGRPC}
	}
	p.fallback(cfg)
	cfg.Handler = &revisionHandler{id: cfg.Group, out: out, log: log, grpc: p.grpc}
	return func() {}, nil
}

// revisionHandler turns the revisions of one group into snapshots. Only the goroutine of the
// group's client uses it.
type revisionHandler struct {
	id   string // of the group
	out  publisher
	log  *slog.Logger
	grpc bool

	snap *snapshot.Snapshot // the last one published; nil before
	at   *dataplane.State   // the state that snap was made from
}

var _ dataplane.Handler = (*revisionHandler)(nil)

// Apply implements dataplane.Handler. It refuses only what is not a revision of the group. What
// data planes refuse is reported upstream, not refused there.
func (h *revisionHandler) Apply(_ context.Context, u *dataplane.Update) error {
	if !u.Whole || u.State.Manifest() == nil {
		return fmt.Errorf("an update without a manifest: a relay serves complete revisions only")
	}
	if is := u.State.Manifest().GetGroup(); is != h.id {
		// The group was deleted, and another one has its id as a name.
		return fmt.Errorf("an update of group %s, not %s", is, h.id)
	}
	v := wire.Version{Epoch: u.Epoch, Revision: u.Revision}
	var next *snapshot.Snapshot
	switch {
	case h.snap != nil && h.at == u.Previous && u.Empty() && v == h.snap.Version():
		// The upstream is back and nothing has changed. With a new snapshot, each data plane's
		// resources would be compared name by name.
		next = h.snap
		if proto.Equal(u.State.Manifest(), h.at.Manifest()) {
			h.at = u.State
			return nil
		}
	case h.snap != nil && h.at == u.Previous:
		up, remove := h.changes(u)
		next = h.snap.Apply(v, up, remove)
	default:
		from := h.snap
		if from == nil {
			from = snapshot.Empty(h.id, v.Epoch)
			if h.grpc {
				from = from.WithTemplate(wire.ListenerType, compile.ServerListener)
			}
		}
		next = from.Replace(v, h.everything(u.State))
	}
	next = next.WithManifest(u.State.Manifest()).Published(time.Now())
	h.snap, h.at = next, u.State
	h.out.publish(next)
	return nil
}

// changes returns what an update changes. Removing a name removes it from every view, so what
// other views still have of it is added again.
func (h *revisionHandler) changes(u *dataplane.Update) (up []snapshot.Upsert, remove []compile.Key) {
	t := u.Types[wire.RelayedType]
	for _, name := range t.Remove {
		_, key, ok := snapshot.ParseRelayName(name)
		if !ok {
			continue
		}
		remove = append(remove, key)
		for _, other := range snapshot.RelayNames(key) {
			if r, ok := u.State.Get(wire.RelayedType, other); ok {
				up = h.add(up, r.Name, r.Version, r.Body)
			}
		}
	}
	for name, body := range t.Upsert {
		up = h.add(up, name, t.Versions[name], body)
	}
	return up, remove
}

func (h *revisionHandler) everything(s *dataplane.State) []snapshot.Upsert {
	up := make([]snapshot.Upsert, 0, s.Len(wire.RelayedType))
	for r := range s.All(wire.RelayedType) {
		up = h.add(up, r.Name, r.Version, r.Body)
	}
	return up
}

func (h *revisionHandler) add(up []snapshot.Upsert, name, version string, body *anypb.Any) []snapshot.Upsert {
	view, key, ok := snapshot.ParseRelayName(name)
	if !ok {
		// The view is for data planes that this release cannot serve.
		h.log.Warn("cannot serve a resource of an unknown view; is this relay older than its upstream?", "name", name)
		return up
	}
	return append(up, snapshot.Upsert{Key: key, Version: version, Body: body.GetValue(), Shared: true, View: view})
}
