package relay

import (
	"maps"
	"slices"
	"sync"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// secretWatch calls Config.OnSecret. It reports the secrets that were refused there as refusals of the agent's data planes, so it stands
// between their streams and the fleet.
//
// It follows the published snapshot. Only credentials and the configurations of guards wait for the agent's Envoys, which may have to
// close routes first: see "Between two revisions" in server/xds/DESIGN.md.
type secretWatch struct {
	*fleet.Registry
	cfg *Config

	mu        sync.Mutex // a group that takes the name of a deleted one has another subscription
	published *snapshot.Snapshot
	// streams has what each Envoy is being sent, and nil for other data planes.
	streams map[*xds.Stream]*snapshot.Snapshot
	// last is the newest target. It also stands for an Envoy that serves without a stream, until a data plane has one.
	last *snapshot.Snapshot
	// stepping is set from an interim target until all Envoys have the published snapshot.
	stepping bool
	// applied is the set that OnSecret has got, except for the names in heldBack.
	applied  *snapshot.Set
	heldBack map[string]*snapshot.Resource
	refused  map[string]xds.Refused
}

func newSecretWatch(cfg *Config, registry *fleet.Registry) *secretWatch {
	return &secretWatch{Registry: registry, cfg: cfg, refused: map[string]xds.Refused{}, streams: map[*xds.Stream]*snapshot.Snapshot{}}
}

// Connected implements xds.Observer.
func (w *secretWatch) Connected(s *xds.Stream) {
	w.Registry.Connected(s)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streams[s] = nil
	if len(w.refused) > 0 {
		w.Nacked(s, xds.Nacked{TypeURL: wire.SecretType, Refused: slices.Collect(maps.Values(w.refused))})
	}
}

// Disconnected implements xds.Observer.
func (w *secretWatch) Disconnected(s *xds.Stream, err error) {
	w.mu.Lock()
	delete(w.streams, s)
	w.apply()
	w.mu.Unlock()
	w.Registry.Disconnected(s, err)
}

// Synced implements xds.Observer.
func (w *secretWatch) Synced(s *xds.Stream, v wire.Version) {
	w.mu.Lock()
	if w.streams[s] == nil && len(w.targets()) == 0 { // it takes no steps
		w.last = nil
		w.apply()
	}
	w.mu.Unlock()
	w.Registry.Synced(s, v)
}

// Targeted applies what an Envoy needs before it gets a snapshot.
func (w *secretWatch) Targeted(s *xds.Stream, target *snapshot.Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streams[s], w.last, w.stepping = target, target, w.stepping || target.IsInterim()
	w.apply()
}

// LastTarget returns the snapshot whose credentials and guards are in use, or nil.
func (w *secretWatch) LastTarget() *snapshot.Snapshot {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last
}

// update must be called before data planes get the snapshot, so that none acknowledges it without the refusals.
func (w *secretWatch) update(s *snapshot.Snapshot) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.published == nil { // of the cache, so an Envoy that has outlived the agent has it
		w.last = s
	}
	w.published = s
	w.apply()
}

func (w *secretWatch) targets() []*snapshot.Snapshot {
	return slices.DeleteFunc(slices.Collect(maps.Values(w.streams)), func(s *snapshot.Snapshot) bool { return s == nil })
}

// holdBack returns what stands in place of the published secrets, by name. A nil value is no secret.
func (w *secretWatch) holdBack() map[string]*snapshot.Resource {
	targets := w.targets()
	switch {
	case len(targets) > 0 && !slices.Contains(targets, w.last): // its Envoy has left
		w.last = targets[0]
	case w.last == nil:
		return nil
	}
	w.stepping = w.stepping && slices.ContainsFunc(targets, func(s *snapshot.Snapshot) bool { return s != w.published })
	held := w.published.GuardSecretsAt(w.last)
	for _, other := range targets {
		for name := range w.last.GuardSecretsAt(other) {
			switch {
			case compile.HoldsCredentials(wire.SecretType, name):
				held[name] = nil
			case w.stepping: // neither version is safe for both an Envoy that has yet to close its routes and one that has opened them again
				held[name] = snapshot.NewResource(wire.SecretType, name, wire.Version{}, []byte{})
			}
		}
	}
	return held
}

// apply gives OnSecret what has changed. The caller holds w.mu.
func (w *secretWatch) apply() {
	if w.published == nil {
		return
	}
	next, heldBack := w.published.Set(wire.SecretType, snapshot.View{}), w.holdBack()
	names := slices.Concat(slices.Collect(maps.Keys(w.heldBack)), slices.Collect(maps.Keys(heldBack)))
	for name := range next.Changes(w.applied) {
		names = append(names, name)
	}
	slices.Sort(names)
	cleared, nacked := xds.Cleared{TypeURL: wire.SecretType}, xds.Nacked{TypeURL: wire.SecretType}
	for _, name := range slices.Compact(names) {
		r := secretOf(next, heldBack, name)
		if r.SameContent(secretOf(w.applied, w.heldBack, name)) {
			continue
		}
		if _, was := w.refused[name]; was {
			delete(w.refused, name)
			cleared.Names = append(cleared.Names, name)
		}
		if refusal, refused := w.deliver(name, r); refused {
			w.refused[name], nacked.Refused = refusal, append(nacked.Refused, refusal)
		}
	}
	w.applied, w.heldBack = next, heldBack
	if len(cleared.Names)+len(nacked.Refused) == 0 {
		return
	}
	for stream := range w.streams {
		w.Cleared(stream, cleared)
		w.Nacked(stream, nacked)
	}
}

// deliver gives OnSecret a secret, or nil for a removal.
func (w *secretWatch) deliver(name string, r *snapshot.Resource) (_ xds.Refused, refused bool) {
	var body []byte
	if r != nil {
		body = r.Body
	}
	err := w.cfg.OnSecret(name, body)
	if err == nil || len(body) == 0 {
		return xds.Refused{}, false
	}
	w.cfg.Logger.Error("cannot use the configuration of a plugin", "name", name, "error", err)
	return xds.Refused{Name: name, Version: r.Version, Rev: r.Rev, Detail: "agent: " + err.Error()}, true
}

// secretOf returns a secret of a set, which may be nil, or what stands in its place.
func secretOf(set *snapshot.Set, heldBack map[string]*snapshot.Resource, name string) *snapshot.Resource {
	r, held := heldBack[name]
	if !held && set != nil {
		r, _ = set.Get(name)
	}
	return r
}
