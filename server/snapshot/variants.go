package snapshot

import (
	"bytes"
	"iter"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// maxVariants bounds the variants that are kept per set. Others are derived again for each
// session.
const maxVariants = 64

// variants are the sets derived from one for single data planes: those that listen
// elsewhere, have other files, or do not use ADS.
type variants struct {
	mu   sync.Mutex
	sets map[any]*Set // by compile.ListenOptions, compile.Sources, agentVariant, convertedVariant, envoyVariant, httpsVariant, limitsVariant, markedVariant, trafficVariant, undividedVariant and file of roots
	// newest is the result of Set.Newest; nil before the first call.
	newest []*Resource
	// crossings are results of Set.crossing.
	crossings map[crossingKey][]change
}

// get returns the variant of a key, which it derives when it is first needed.
func (v *variants) get(key any, derive func() *Set) *Set {
	v.mu.Lock()
	defer v.mu.Unlock()
	if s, ok := v.sets[key]; ok {
		return s
	}
	s := derive()
	if len(v.sets) < maxVariants {
		if v.sets == nil {
			v.sets = map[any]*Set{}
		}
		v.sets[key] = s
	}
	return s
}

// withListen returns the set of listeners for data planes that listen elsewhere.
func (t *Set) withListen(listen compile.ListenOptions) *Set {
	return t.variants.get(listen, func() *Set {
		return t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			body, err := compile.ListenerFor(r.Body, listen)
			if err != nil {
				return r.Body, r.Rev // a raw resource, for the data plane to judge
			}
			return body, r.Rev
		})
	})
}

// withRoots returns the set of clusters for data planes with another file of certificate
// authorities.
func (t *Set) withRoots(roots string) *Set {
	return t.variants.get(roots, func() *Set {
		return t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			body, err := compile.RootsFrom(r.Body, roots)
			if err != nil {
				return r.Body, r.Rev // a raw resource, for the data plane to judge
			}
			return body, r.Rev
		})
	})
}

// envoyVariant is the key of the result of replacedForEnvoy.
type envoyVariant struct{}

// forEnvoy returns the set of extension configs for Envoys.
func (t *Set) forEnvoy(view View) *Set {
	set := t.replacedForEnvoy(compile.ClientCertificates, compile.ClientCertificatesForEnvoy).withUnshardedLimits(view)
	if view.Agent {
		return set.callingAgent()
	}
	return set
}

// agentVariant is the key of the result of callingAgent.
type agentVariant struct{}

// callingAgent returns the set of extension configs in which local limits are counted by the agent.
func (t *Set) callingAgent() *Set {
	return t.variants.get(agentVariant{}, func() *Set {
		return t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			if plugin.IsWindowsFilter(r.Name) {
				return compile.CallingAgent(r.Name), r.Rev
			}
			return r.Body, r.Rev
		})
	})
}

// withEnvoysScripts returns the set of route configurations for Envoys.
func (t *Set) withEnvoysScripts() *Set {
	return t.replacedForEnvoy(compile.RouteConfig, func(compiled []byte) ([]byte, bool) {
		body, current := compile.RouteConfigurationForEnvoy(compiled)
		body, replaced := compile.WithEnvoysScripts(body)
		return body, current || replaced
	})
}

// replacedForEnvoy returns the set with another body for one resource, or t if that has not changed.
func (t *Set) replacedForEnvoy(name string, replace func([]byte) ([]byte, bool)) *Set {
	return t.variants.get(envoyVariant{}, func() *Set {
		compiled, ok := t.Get(name)
		if !ok {
			return t
		}
		body, changed := replace(compiled.Body)
		if !changed {
			return t
		}
		return t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			if r.Name == name {
				return body, r.Rev
			}
			return r.Body, r.Rev
		})
	})
}

// withSources returns the set for data planes that do not use ADS. It costs O(set) for each
// set that changed, whatever the number of such data planes.
func (t *Set) withSources(typeURL string, from compile.Sources) *Set {
	return t.variants.get(from, func() *Set {
		return t.derive(t.version, func(r *Resource) ([]byte, uint64) {
			if m := r.sourced.Load(); m != nil && m.from == from {
				return m.body, r.Rev
			}
			body, err := compile.SourcedFrom(typeURL, r.Body, from)
			if err != nil {
				body = r.Body // a raw resource, for the data plane to judge
			}
			r.sourced.Store(&sourcedBody{from, body})
			return body, r.Rev
		})
	})
}

// sourcedBody is a resource's body for data planes without ADS.
type sourcedBody struct {
	from compile.Sources
	body []byte
}

// derive returns the set with other bodies, and the version to. body also returns the
// revision at which the derived resource changed.
func (t *Set) derive(to wire.Version, body func(*Resource) ([]byte, uint64)) *Set {
	out := newSet(t.lineage, to.Epoch)
	out.floor, out.template = t.floor, t.template
	e := out.edit(to)
	for at, c := range t.changesFrom(0) {
		if c.resource == nil {
			e.gone.Insert([]byte(c.name), at)
			e.byRev.Insert(revKey(at, c.name), c)
			continue
		}
		r := c.resource
		if b, rev := body(r); !bytes.Equal(b, r.Body) {
			r = newResource(r.TypeURL, r.Name, "", wire.NewVersion(to.Epoch, rev), b, r.Origins, r.view)
		}
		e.index(r, r.Rev)
	}
	s := e.set
	s.version = to
	s.byName, s.byRev, s.gone = e.byName.Commit(), e.byRev.Commit(), e.gone.Commit()
	return s
}

// routeConfigurations returns the variant of a set of route configurations for a view.
func (s *Snapshot) routeConfigurations(set *Set, view View) *Set {
	inline := &s.inline.compiled
	if view.Envoy {
		set, inline = set.withEnvoysScripts(), &s.inline.forEnvoy
	}
	if view.Client == compile.ViewSotW {
		// Virtual hosts are in the delta view. State of the world has no VHDS, so they go here.
		set = inline.set(set, s.Set(wire.VirtualHostType, View{Client: compile.ViewDelta, Envoy: view.Envoy}))
	}
	if view.Envoy {
		return set.withMarkInVersions()
	}
	return set
}

// markedVariant is the key of the result of withMarkInVersions.
type markedVariant struct{}

// withMarkInVersions returns a set of route configurations whose versions end in the [compile.GuardsMark]. An Envoy that comes back
// shows nothing but versions, and so tells which guards it has.
func (t *Set) withMarkInVersions() *Set {
	return t.variants.get(markedVariant{}, func() *Set {
		r, found := t.Get(compile.RouteConfig)
		if !found || compile.GuardsMarkOf(r.Body) == "" {
			return t
		}
		mark := compile.GuardsMarkOf(r.Body)
		marked := encodeResource(Upsert{
			Key: compile.Key{TypeURL: r.TypeURL, Name: r.Name}, Version: r.Version + string(mark), Body: r.Body, Origins: r.Origins, View: r.view, Shared: true,
		}, wire.NewVersion(t.version.Epoch, r.Rev))
		marked.unbumped = r.unbumped
		e := t.edit(t.version)
		e.forget(r)
		e.index(marked, r.Rev)
		e.dirty, e.set.mark = true, mark
		return e.commit(t)
	})
}

// GuardsMarkIn returns the mark in the version of an Envoy's route configuration, or "" if it has none.
func GuardsMarkIn(version []byte) compile.GuardsMark {
	if _, content, _ := wire.ParseVersion(version); len(content) == wire.ContentLen+compile.GuardsMarkLen {
		return compile.GuardsMark(content[wire.ContentLen:])
	}
	return ""
}

// inlineRoutes holds the sets of route configurations with their virtual hosts inline: as compiled, and
// for Envoys. Each is derived when a state-of-the-world client first asks, and shared by
// snapshots between which neither type changed.
type inlineRoutes struct{ compiled, forEnvoy inlineSet }

type inlineSet struct {
	once sync.Once
	made *Set
}

func (i *inlineSet) set(routes, hosts *Set) *Set {
	i.once.Do(func() {
		to := routes.version
		if to.Less(hosts.version) {
			to = hosts.version
		}
		i.made = routes.derive(to, func(r *Resource) ([]byte, uint64) {
			if !hasField(r.Body, routeConfigVhds) {
				return r.Body, r.Rev
			}
			body, err := compile.SotWRouteConfiguration(r.Body, bodiesOf(hosts.Under(r.Name+"/")))
			if err != nil {
				return r.Body, r.Rev // a raw resource, for the data plane to judge
			}
			return body, max(r.Rev, hosts.version.Revision)
		})
	})
	return i.made
}

// routeConfigVhds is the number of RouteConfiguration.vhds.
const routeConfigVhds protowire.Number = 9

func hasField(message []byte, want protowire.Number) bool {
	for len(message) > 0 {
		num, _, n := protowire.ConsumeField(message)
		if n < 0 {
			return false
		}
		if num == want {
			return true
		}
		message = message[n:]
	}
	return false
}

func bodiesOf(rs iter.Seq[*Resource]) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for r := range rs {
			if !yield(r.Body) {
				return
			}
		}
	}
}

// manifests are the manifests of one snapshot, by view.
type manifests struct {
	mu   sync.Mutex
	sets map[View]*Set
}

// Manifest returns the list of what the snapshot consists of in a view.
func (s *Snapshot) Manifest(view View) *musterv1.Manifest {
	if view.Relay && s.upstreamManifest != nil {
		return s.passedOn(view)
	}
	m := &musterv1.Manifest{Epoch: s.version.Epoch, Revision: s.version.Revision, Group: s.group, GroupCreatedAt: s.created}
	types := s.Types()
	if view.Relay {
		types = []string{wire.RelayedType}
	}
	for _, typeURL := range types {
		if set := s.Set(typeURL, view); set.Len() > 0 {
			digest := set.Digest()
			m.Types = append(m.Types, &musterv1.TypeDigest{TypeUrl: typeURL, Count: uint64(set.Len()), Digest: digest.Bytes()})
		}
	}
	if _, candidate := s.Side(); candidate {
		m.Types = append(m.Types, &musterv1.TypeDigest{TypeUrl: wire.CandidateType})
	}
	if rollout, _ := s.Side(); rollout != 0 && !view.Relay {
		m.Types = append(m.Types, s.counting()...)
	}
	if view.Relay && view.Parts {
		s.addUndividedManifest(m)
	}
	if s.sign != nil {
		s.sign(m)
	}
	return m
}

func (s *Snapshot) manifest(view View) *Set {
	if s.partial {
		return s.empty
	}
	s.manifests.mu.Lock()
	defer s.manifests.mu.Unlock()
	if set, ok := s.manifests.sets[view]; ok {
		return set
	}
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(s.Manifest(view))
	if err != nil {
		// The compiler's names are valid UTF-8. A relay's upstream may send others, and then
		// there is no manifest.
		return s.empty
	}
	e := newSet(s.lineage, s.version.Epoch).edit(s.version)
	e.put(newResource(wire.ManifestType, s.group, "", s.version, body, nil, compile.ViewAll))
	set := e.commit(s.empty)
	set.past = nil
	if s.manifests.sets == nil {
		s.manifests.sets = map[View]*Set{}
	}
	if len(s.manifests.sets) < maxVariants {
		s.manifests.sets[view] = set
	}
	return set
}
