package snapshot

import (
	"crypto/ed25519"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/manifest"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// hostTable is a model of a group's virtual hosts: the routes of the catch-all by part, and other hosts. With fewer than two parts it is undivided.
type hostTable struct{ parts, others map[string]string }

// bodies returns the virtual hosts by name, as compiled or with an undivided catch-all.
func (h hostTable) bodies(divided bool) map[string]string {
	all, head := maps.Clone(h.others), "\x0a\x01n"
	all["muster/..;"] = "" // every group has it
	var digest wire.Digest
	divided = divided && len(h.parts) > 1
	for _, name := range slices.Sorted(maps.Keys(h.parts)) {
		if divided {
			all[name] = h.parts[name]
			digest.Add(wire.PartDigest(name, []byte(h.parts[name])))
		} else {
			head += h.parts[name]
		}
	}
	all[wire.CatchAll] = head
	if divided {
		all[wire.CatchAll] = string(wire.SealHead([]byte(head), digest))
	}
	return all
}

func (h hostTable) changed(t *rapid.T) hostTable {
	next := hostTable{maps.Clone(h.parts), maps.Clone(h.others)}
	for range rapid.IntRange(0, 2).Draw(t, "changes") {
		of, name := next.parts, wire.CatchAllPartPrefix+rapid.SampledFrom([]string{"", "1", "2"}).Draw(t, "part")
		if rapid.IntRange(0, 3).Draw(t, "other") == 0 {
			of, name = next.others, "muster/other"
		}
		if route := rapid.SampledFrom([]string{"", "a", "b"}).Draw(t, "route"); route != "" {
			of[name] = "\x1a\x01" + route
		} else {
			delete(of, name)
		}
	}
	return next
}

func deltaOf(from, to map[string]string) (d compile.Delta) {
	for name, body := range to {
		if before, had := from[name]; !had || before != body {
			d.Upsert = append(d.Upsert, compile.Resource{Key: key(virtualHosts, name), Body: []byte(body), View: compile.ViewDelta})
		}
	}
	for name := range from {
		if _, stays := to[name]; !stays {
			d.Remove = append(d.Remove, key(virtualHosts, name))
		}
	}
	return d
}

// follower is a client that holds what the changes of sets lead to.
type follower struct {
	set  *Set
	held map[string]*Resource
}

func (f *follower) follow(t *rapid.T, to *Set) {
	for name, r := range to.Changes(f.set) {
		if strings.Contains(name, wire.CatchAllPartPrefix) {
			t.Fatalf("the client hears of %s", name)
		}
		delete(f.held, name)
		if r != nil {
			f.held[name] = r
		}
	}
	f.set = to
}

// relayOf returns the snapshot of a relay that holds some resources of wire.RelayedType.
func relayOf(upstream *Snapshot, view View, held []*Resource) *Snapshot {
	var up []Upsert
	for _, r := range held {
		of, key, _ := ParseRelayName(r.Name)
		up = append(up, Upsert{Key: key, Version: r.Version, Body: r.Body, View: of})
	}
	return Empty("g", 1).Replace(upstream.Version(), up).WithManifest(upstream.Manifest(view))
}

func wantHosts(t *rapid.T, who string, held []*Resource, want map[string]string) {
	got := map[string]string{}
	for _, r := range held {
		got[r.Name] = string(r.Body)
	}
	if !maps.Equal(got, want) {
		t.Fatalf("%s has %q, want %q", who, got, want)
	}
}

// Clients without parts get the undivided form on each side of a rollout: from a server, and through relays with and without parts.
func TestSnapshot_TheUndividedCatchAllFollowsTheParts(t *testing.T) {
	public, private, _ := ed25519.GenerateKey(nil)
	newRelay, oldRelay := View{Relay: true, Parts: true}, View{Relay: true}
	rapid.Check(t, func(t *rapid.T) {
		stable := hostTable{map[string]string{}, map[string]string{}}
		candidate, s := stable, Empty("g", 1).Signed(func(m *musterv1.Manifest) { manifest.Sign(m, private) })
		s = s.Next(wire.NewVersion(1, 1), deltaOf(nil, stable.bodies(true)))
		var rollout *musterv1.Rollout
		envoy, relay := &follower{held: map[string]*Resource{}}, &follower{held: map[string]*Resource{}}
		for rev := range uint64(rapid.IntRange(1, 12).Draw(t, "revisions")) {
			nextStable := stable.changed(t)
			nextCandidate := nextStable
			if rapid.Bool().Draw(t, "rollout") {
				rollout = &musterv1.Rollout{Id: max(rollout.GetId(), 1), Cohort: []string{"canary"}}
				nextCandidate = candidate.changed(t)
			} else {
				rollout = nil
			}
			s = s.NextStaged(wire.NewVersion(1, rev+2),
				deltaOf(stable.bodies(true), nextStable.bodies(true)), deltaOf(candidate.bodies(true), nextCandidate.bodies(true)), rollout)
			stable, candidate = nextStable, nextCandidate
			if rapid.Bool().Draw(t, "missed") {
				continue
			}
			envoy.follow(t, s.For("canary").Set(virtualHosts, deltaEnvoy))
			wantHosts(t, "an Envoy", slices.Collect(maps.Values(envoy.held)), candidate.bodies(false))
			relay.follow(t, s.Set(wire.RelayedType, oldRelay))
			between := relayOf(s, newRelay, slices.Collect(s.Set(wire.RelayedType, newRelay).All()))
			below, passedOn := between.Set(wire.RelayedType, oldRelay), between.Manifest(oldRelay)
			if !proto.Equal(passedOn, s.Manifest(oldRelay)) || manifest.Verify(passedOn, []ed25519.PublicKey{public}) != nil ||
				below.Digest() != relay.set.Digest() || between.CheckUndivided() != nil {
				t.Fatalf("a relay passes on %v, want %v", passedOn, s.Manifest(oldRelay))
			}
			for i, snap := range []*Snapshot{s, between, relayOf(s, oldRelay, slices.Collect(maps.Values(relay.held))), relayOf(between, oldRelay, slices.Collect(below.All()))} {
				wantHosts(t, fmt.Sprint("the stable side of ", i), slices.Collect(snap.Set(virtualHosts, deltaGateway).All()), stable.bodies(false))
				wantHosts(t, fmt.Sprint("the candidate of ", i), slices.Collect(snap.For("canary").Set(virtualHosts, deltaGateway).All()), candidate.bodies(false))
			}
			wantHosts(t, "a gateway", slices.Collect(between.For("canary").Set(virtualHosts, View{Client: compile.ViewDelta, Parts: true}).All()), candidate.bodies(true))
		}
	})
}

func TestSnapshot_ARemovedHostDoesNotResendTheCatchAll(t *testing.T) {
	table := hostTable{map[string]string{wire.CatchAllPartPrefix: "", wire.CatchAllPartPrefix + "1": ""}, map[string]string{"muster/other": ""}}
	all := table.bodies(true)
	all["muster/..;"] = strings.Repeat("x", 1000)
	before := Empty("g", 1).Next(wire.NewVersion(1, 1), deltaOf(nil, all))
	after := before.Apply(wire.NewVersion(1, 2), nil, []compile.Key{key(virtualHosts, "muster/other")})
	sent := maps.Collect(after.Set(virtualHosts, deltaEnvoy).Changes(before.Set(virtualHosts, deltaEnvoy)))
	if got := slices.Sorted(maps.Keys(sent)); !slices.Equal(got, []string{"muster/..;", "muster/other"}) {
		t.Errorf("an Envoy hears of %v", got)
	}
}

func TestSnapshot_ARelayRefusesThePreviousReleaseAnOutgrownCatchAll(t *testing.T) {
	half := strings.Repeat("x", compile.MaxResource/2)
	table := hostTable{map[string]string{wire.CatchAllPartPrefix: half, wire.CatchAllPartPrefix + "1": half}, map[string]string{}}
	s, view := Empty("g", 1).Next(wire.NewVersion(1, 1), deltaOf(nil, table.bodies(true))), View{Relay: true, Parts: true}
	if err := s.CheckUndivided(); err != nil {
		t.Errorf("a server, which signs for each view: %v", err)
	}
	if err := relayOf(s, view, slices.Collect(s.Set(wire.RelayedType, view).All())).CheckUndivided(); err == nil {
		t.Error("a relay would send a Manifest that does not match")
	}
}
