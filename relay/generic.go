package relay

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

const (
	// quietTime is how long a generic upstream must send nothing before the relay serves a group
	// of which not every type was answered.
	quietTime = time.Second
	// removalDelay is how long the relay keeps what the upstream removes in its first response
	// after a reconnect: a restarted upstream may not have filled its caches yet.
	removalDelay = 10 * time.Second
)

// genericProtocol follows a group at a control plane that is not muster: the usual types, without
// a Manifest.
type genericProtocol struct {
	cfg      *Config
	answered func() // the upstream answers xDS requests
}

func (p genericProtocol) configure(cfg *dataplane.Config, out publisher, log *slog.Logger) (stop func(), err error) {
	if len(p.cfg.ManifestKeys) > 0 {
		return nil, errors.New("the upstream does not sign its configuration, and only signed configuration is trusted")
	}
	cfg.UserAgentName = "muster-relay-type-by-type" // has no meaning upstream
	cfg.TypeURLs, cfg.Manifest = dataplane.DefaultTypes(), dataplane.ManifestOff
	cfg.CacheDir = filepath.Join(p.cfg.DataDir, genericDir)
	h := newGenericHandler(cfg.Group, out, len(cfg.TypeURLs), log)
	cfg.Handler = h
	connected, received := cfg.Hooks.Connected, cfg.Hooks.Received
	cfg.Hooks.Connected = func(server string) { h.connected(); connected(server); p.answered() }
	cfg.Hooks.Received = func(r dataplane.Received) { h.received(r.TypeURL); received(r) }
	return h.close, nil
}

// genericHandler turns the responses for one group into snapshots, type by type.
type genericHandler struct {
	out   publisher
	log   *slog.Logger
	types int // how many the client subscribes to

	mu       sync.Mutex
	snap     *snapshot.Snapshot
	answered map[string]bool // types
	fresh    map[string]bool // types that were answered on the current stream
	current  string          // the type of the response that Apply gets next
	served   bool
	quiet    *time.Timer // serves the group when the upstream has been quiet; nil once it is served
	// removals are resources that the upstream removed when it came back and has not sent again.
	// The timer removes them in the end.
	removals     map[compile.Key]struct{}
	removalTimer *time.Timer
	closed       bool
}

var _ dataplane.Handler = (*genericHandler)(nil)

// connected: the upstream answers on a new stream.
func (h *genericHandler) connected() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.fresh)
}

// received: a response has come. The client calls Apply with its changes next.
func (h *genericHandler) received(typeURL string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.answered[typeURL], h.current = true, typeURL
}

// Apply implements dataplane.Handler.
func (h *genericHandler) Apply(_ context.Context, u *dataplane.Update) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return nil
	}
	var up []snapshot.Upsert
	var remove []compile.Key
	for typeURL, t := range u.Types {
		for name, body := range t.Upsert {
			key := compile.Key{TypeURL: typeURL, Name: name}
			up = append(up, snapshot.Upsert{Key: key, Version: t.Versions[name], Body: body.GetValue()})
			delete(h.removals, key)
		}
		for _, name := range t.Remove {
			key := compile.Key{TypeURL: typeURL, Name: name}
			if h.served && !h.fresh[typeURL] {
				h.removals[key] = struct{}{}
				continue
			}
			remove = append(remove, key)
		}
	}
	if !u.Cached {
		h.fresh[h.current] = true
	}
	if len(h.removals) == 0 && h.removalTimer != nil { // the next removals have a delay of their own
		h.removalTimer.Stop()
		h.removalTimer = nil
	}
	if len(h.removals) > 0 && h.removalTimer == nil {
		h.log.Warn("the upstream removed resources right after a reconnect; still serving them for a grace period", "resources", len(h.removals), "for", removalDelay)
		h.removalTimer = time.AfterFunc(removalDelay, h.remove)
	}
	changed := len(up)+len(remove) > 0
	if changed {
		h.next(up, remove)
	}
	switch {
	case h.served && changed:
		h.out.publish(h.snap)
	case h.served:
	case u.Cached || len(h.answered) == h.types:
		h.serve()
	case h.quiet == nil:
		h.quiet = time.AfterFunc(quietTime, h.silence)
	default:
		h.quiet.Reset(quietTime)
	}
	return nil
}

// next makes the next snapshot.
func (h *genericHandler) next(up []snapshot.Upsert, remove []compile.Key) {
	// Revisions follow the clock: after a restart they must not be below those that
	// state-of-the-world clients remember.
	rev := max(h.snap.Version().Revision+1, uint64(time.Now().UnixMicro()))
	h.snap = h.snap.Apply(wire.Version{Revision: rev}, up, remove).Published(time.Now())
}

// remove removes what the upstream has not sent again.
func (h *genericHandler) remove() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.removalTimer = nil
	if h.closed || len(h.removals) == 0 {
		return
	}
	remove := make([]compile.Key, 0, len(h.removals))
	for key := range h.removals {
		remove = append(remove, key)
	}
	clear(h.removals)
	h.next(nil, remove)
	h.out.publish(h.snap)
}

// silence serves what there is after quietTime.
func (h *genericHandler) silence() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.served && !h.closed {
		h.log.Info("the upstream did not respond for every type; serving the types received", "answered", len(h.answered), "types", h.types)
		h.serve()
	}
}

func (h *genericHandler) serve() {
	if h.snap.Version() == (wire.Version{}) {
		h.next(nil, nil) // an empty group has a revision, too
	}
	h.served = true
	h.out.publish(h.snap)
}

// close ends all publications.
func (h *genericHandler) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	for _, t := range []*time.Timer{h.quiet, h.removalTimer} {
		if t != nil {
			t.Stop()
		}
	}
}

func newGenericHandler(id string, out publisher, types int, log *slog.Logger) *genericHandler {
	return &genericHandler{
		out: out, log: log, types: types, snap: snapshot.Empty(id, 0).Partial(),
		answered: map[string]bool{}, fresh: map[string]bool{}, removals: map[compile.Key]struct{}{},
	}
}
