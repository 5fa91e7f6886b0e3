package snapshot

import (
	"errors"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// Release 0.7 compiles no shards of limits for groups that have not been raised, and Envoys drain those chains during the upgrade.
const _ = uint(8 - release.Current)

// limitsVariant is the key of the result of withUnshardedLimits.
type limitsVariant struct{}

// ShardsLimits reports whether the snapshot spreads local limits over shards.
func (s *Snapshot) ShardsLimits() bool {
	_, found := s.Set(wire.ExtensionConfigType, View{}).Get(wire.AllLimits)
	return found
}

// withUnshardedLimits adds the missing ones of [compile.UnshardedLimits] to a set of extension configs, if the Envoy has
// filter chains of the other kind. That takes time in proportion to all limits, for each change of the set.
func (t *Set) withUnshardedLimits(view View) *Set {
	if _, sharded := t.Get(wire.AllLimits); (sharded && !view.UnshardedChains) || (!sharded && !view.ShardedChains) {
		return t
	}
	return t.variants.get(limitsVariant{}, func() *Set {
		var limits [][]byte
		var rev uint64
		for _, prefix := range []string{wire.LimitShardPrefix, wire.LimitFilter} {
			for r := range t.Under(prefix) {
				limits, rev = append(limits, r.Body), max(rev, r.Rev)
			}
		}
		if limits == nil {
			return t
		}
		e := t.edit(t.version)
		for _, r := range compile.UnshardedLimits(limits) {
			if _, taken := t.Get(r.Name); taken { // by the compiler, or by a raw resource
				continue
			}
			if gone, was := e.gone.Delete([]byte(r.Name)); was {
				e.byRev.Delete(revKey(gone, r.Name))
				rev = max(rev, gone)
			}
			e.index(newResource(r.TypeURL, r.Name, "", wire.NewVersion(t.version.Epoch, rev), r.Body, nil, compile.ViewAll), rev)
		}
		e.set.byName, e.set.byRev, e.set.gone, e.set.past = e.byName.Commit(), e.byRev.Commit(), e.gone.Commit(), nil
		return e.set
	})
}

// Relays and agents of 0.7 cannot join the parts of the catch-all, so they get it undivided. That needs another Manifest, which only a
// server can sign. It travels in the Manifest of the parts, as the digest of a type without resources.
const undividedManifestType = wire.ManifestType + "/undivided"

// relayedHead is the head of a divided catch-all in the set of wire.RelayedType.
type relayedHead struct {
	*Resource
	joined *joined
}

// relayedHeads returns those of the stable side and, if it differs, of the candidate.
func (s *Snapshot) relayedHeads() (heads []relayedHead) {
	stable := relayedName(compile.ViewDelta, compile.Key{TypeURL: wire.VirtualHostType, Name: wire.CatchAll})
	staged := relayedName(compile.ViewAll, compile.Key{TypeURL: wire.StagedType, Name: stable})
	add := func(name string, side *Snapshot) {
		if head, found := s.relayedSet().Get(name); found {
			if j := side.Set(wire.VirtualHostType, View{Client: compile.ViewDelta, Parts: true}).joinedCatchAll(); j != nil {
				heads = append(heads, relayedHead{head, j})
			}
		}
	}
	if s.relayedSet().hadParts {
		add(stable, s)
		add(staged, s.Candidate())
	}
	return heads
}

// relayedUndivided is the set of wire.RelayedType with an undivided catch-all on each side.
func (s *Snapshot) relayedUndivided() *Set {
	t := s.relayedSet()
	if !t.hadParts {
		return t
	}
	return t.variants.get(undividedVariant{}, func() *Set {
		e := t.edit(t.version)
		for _, prefix := range wire.RelayedPartPrefixes() {
			e.erase(t, prefix)
		}
		for _, head := range s.relayedHeads() {
			view, key, _ := ParseRelayName(head.Name)
			at, _ := head.At()
			whole := head.joined.resource()
			r := encodeResource(Upsert{Key: key, Body: whole.Body, Origins: whole.Origins, View: view, Shared: true}, at)
			r.Rev = head.Rev
			e.forget(head.Resource)
			e.index(relayedResource(r), head.Rev)
		}
		e.dirty = true
		return e.commit(t)
	})
}

// addUndividedManifest adds the Manifest of relayedUndivided to that of the parts, without building that set. It
// leaves it out if the catch-all has outgrown 0.7, where hashing it would make each change slow.
func (s *Snapshot) addUndividedManifest(m *musterv1.Manifest) {
	heads := s.relayedHeads()
	if len(heads) == 0 || slices.ContainsFunc(heads, relayedHead.outgrown) {
		return
	}
	t := s.relayedSet()
	count, digest := t.Len(), t.digest
	for _, prefix := range wire.RelayedPartPrefixes() {
		for part := range t.Under(prefix) {
			count--
			digest.Sub(part.digest)
		}
	}
	for _, head := range heads {
		digest.Sub(head.digest)
		digest.Add(wire.DigestOf(head.Name, head.joined.content()))
	}
	undivided := proto.CloneOf(m)
	undivided.Types = []*musterv1.TypeDigest{{TypeUrl: wire.RelayedType, Count: uint64(count), Digest: digest.Bytes()}}
	if s.sign != nil {
		s.sign(undivided)
	}
	body, _ := proto.MarshalOptions{Deterministic: true}.Marshal(undivided) // if it fails, so does m
	m.Types = append(m.Types, &musterv1.TypeDigest{TypeUrl: undividedManifestType, Digest: body})
}

func (h relayedHead) outgrown() bool {
	var size int
	for piece := range h.joined.pieces {
		if size += len(piece); size > compile.MaxResource {
			return true
		}
	}
	return false
}

// undividedManifest returns the one in the upstream's Manifest, or nil.
func (s *Snapshot) undividedManifest() *musterv1.Manifest {
	for _, t := range s.upstreamManifest.GetTypes() {
		if m := new(musterv1.Manifest); t.GetTypeUrl() == undividedManifestType && proto.Unmarshal(t.GetDigest(), m) == nil {
			return m
		}
	}
	return nil
}

// passedOn returns the Manifest that a relay gives to another.
func (s *Snapshot) passedOn(view View) *musterv1.Manifest {
	if m := s.undividedManifest(); m != nil && !view.Parts {
		return m
	}
	return s.upstreamManifest
}

// CheckUndivided returns an error if this is a relay's snapshot that a relay or agent of 0.7 cannot get from it.
func (s *Snapshot) CheckUndivided() error {
	if s.upstreamManifest != nil && len(s.relayedHeads()) > 0 && s.undividedManifest() == nil {
		return errors.New("the group has more routes without an exact host than a relay or agent of " + release.Previous.String() + " can take from a relay; upgrade it")
	}
	return nil
}
