package fleet

import (
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func versionsOf(revisions map[string]uint64) (all []*musterv1.RelayedVersion) {
	for _, group := range []string{"a", "b"} {
		if n := revisions[group]; n > 0 {
			all = append(all, &musterv1.RelayedVersion{Group: group, Epoch: 1, Revision: n})
		}
	}
	return all
}

// Agents report to a relay, the relay to a server, and that server to a peer. Each uses a brief report when it can.
func TestRelaysSince_BriefReportsEndWhereWholeOnesDo(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		relay, _ := newRegistry(t)
		server, _ := newRegistry(t)
		peer, _ := newRegistry(t)
		upstream, _ := server.RelayJoined("relay", "test", "")
		streams, serves := map[string]uint64{}, map[string]map[string]uint64{}
		var relaySince, serverSince uint64
		toServer := func() {
			below, until, brief := relay.RelaysSince(relaySince)
			report := &musterv1.RelayReport{Relays: append([]*musterv1.RelayState{{Id: "relay"}}, below...), Brief: brief}
			server.MergeRelayReport(upstream, proto.CloneOf(report), anything)
			relaySince = until
		}
		toPeer := func() {
			states, until, brief := server.RelaysSince(serverSince)
			serverSince = until
			if brief {
				peer.MergePeerProgress("server", states)
			} else {
				peer.MergePeerRelays("server", states)
			}
		}
		ids, groups := rapid.SampledFrom([]string{"x", "y", "z"}), rapid.SampledFrom([]string{"a", "b"})
		rt.Repeat(map[string]func(*rapid.T){
			"new version": func(rt *rapid.T) {
				id := ids.Draw(rt, "id")
				if streams[id] == 0 {
					streams[id], _ = relay.RelayConnected(&musterv1.RelayState{Id: id, Scope: "a/b"})
				}
				if serves[id] == nil {
					serves[id] = map[string]uint64{}
				}
				serves[id][groups.Draw(rt, "group")]++
				relay.MergeRelayReport(streams[id], &musterv1.RelayReport{Relays: []*musterv1.RelayState{{Id: id, Groups: versionsOf(serves[id])}}}, anything)
			},
			"leave": func(rt *rapid.T) {
				id := ids.Draw(rt, "id")
				relay.RelayLeft(id, streams[id])
				delete(streams, id)
			},
			"to the server": func(*rapid.T) { toServer() },
			"to the peer":   func(*rapid.T) { toPeer() },
		})
		toServer()
		toPeer()
		describe := func(r *Registry) (all []string) {
			for _, s := range r.AllRelayStates() {
				if s.GetId() != "relay" {
					all = append(all, fmt.Sprint(s.GetId(), s.GetConnected(), s.GetGroups()))
				}
			}
			return slices.Sorted(slices.Values(all))
		}
		if want := describe(relay); !slices.Equal(describe(server), want) || !slices.Equal(describe(peer), want) {
			rt.Fatalf("the relay has %v\nthe server %v\nthe peer %v", want, describe(server), describe(peer))
		}
	})
}

func TestRelaysSince_HasOnlyTheNewVersions(t *testing.T) {
	r, _ := newRegistry(t)
	stream, _ := r.RelayJoined("r", "test", "")
	r.RelayJoined("other", "test", "")
	report := func(brief bool, revisions map[string]uint64) {
		r.MergeRelayReport(stream, &musterv1.RelayReport{Brief: brief, Relays: []*musterv1.RelayState{{Id: "r", Groups: versionsOf(revisions)}}}, anything)
	}
	report(false, map[string]uint64{"a": 1, "b": 1})
	_, since, _ := r.RelaysSince(0)
	report(true, map[string]uint64{"b": 2})
	states, _, brief := r.RelaysSince(since)
	if !brief || len(states) != 1 || len(states[0].GetGroups()) != 1 || states[0].GetGroups()[0].GetRevision() != 2 {
		t.Errorf("brief: %t, %v", brief, states)
	}
	for n := range uint64(5000) {
		report(true, map[string]uint64{"b": 3 + n})
		if states, _, brief := r.RelaysSince(since); brief && len(states) >= 1000 {
			t.Fatalf("a brief report has %d entries, more than its receiver reads", len(states))
		}
	}
	if states, _, brief = r.RelaysSince(since); brief || len(states) != 2 {
		t.Errorf("for a reader that is far behind: brief: %t, %d relays", brief, len(states))
	}
}

func TestMergeRelayReport_ABriefOneAddsNothing(t *testing.T) {
	r, _ := newRegistry(t)
	for _, group := range []string{"a", "b"} {
		r.Published(group, rev(9))
	}
	all := func(id string, revision uint64) *musterv1.RelayState {
		return &musterv1.RelayState{Id: id, Connected: true, Groups: versionsOf(map[string]uint64{"a": revision, "b": revision})}
	}
	other, _ := r.RelayJoined("other", "test", "")
	r.MergeRelayReport(other, &musterv1.RelayReport{Relays: []*musterv1.RelayState{all("other", 1)}}, anything)
	stream, _ := r.RelayJoined("r", "test", "")
	onlyA := func(group, _ string) bool { return group == "a" }
	r.MergeRelayReport(stream, &musterv1.RelayReport{Relays: []*musterv1.RelayState{all("r", 1)}}, onlyA)
	r.MergeRelayReport(stream, &musterv1.RelayReport{Brief: true, Relays: []*musterv1.RelayState{all("r", 2), all("other", 2), all("new", 2)}}, onlyA)
	var got []string
	for _, group := range []string{"a", "b"} {
		for _, x := range r.Relays(group) {
			got = append(got, fmt.Sprint(group, " ", x.GetId(), " ", x.GetServedRevision()))
		}
	}
	if want := []string{"a other 1", "a r 2", "b other 1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
