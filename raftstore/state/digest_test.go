package state

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestDigest_TellsStatesApart(t *testing.T) {
	base := do(t, New(), &musterv1.Group{Id: "g"}, &musterv1.Group{Id: "h"})
	s := do(t, base, commit("g", put(service("a", "one"))))
	readmitted, _ := s.readmit(&musterv1.Readmission{Group: "g", Until: at(2)}, at(1).AsTime())
	var d Digester
	seen := map[Digest]string{}
	for name, other := range map[string]*State{
		"itself":     s,
		"content":    do(t, base, commit("g", put(service("a", "two")))),
		"id":         do(t, base, commit("g", put(service("b", "one")))),
		"group":      do(t, base, commit("h", put(service("a", "one")))),
		"revision":   do(t, base, commit("g", put(service("a", "two"))), commit("g", put(service("a", "one")))),
		"epoch":      s.WithEpoch(2),
		"labels":     do(t, s, update(&musterv1.Group{Id: "g", Labels: map[string]string{"a": "b"}})),
		"readmitted": readmitted,
		"authority":  s.WithAuthority(&musterv1.ClusterAuthority{Certificate: []byte("x")}),
		"revocation": s.WithRevoked(&musterv1.Revocation{Group: "g", Id: "x", At: at(1)}),
	} {
		digest := d.Of(other)
		if same, found := seen[digest]; found {
			t.Errorf("%s and %s have the same digest", name, same)
		}
		seen[digest] = name
	}
	if d.Of(s) != d.Of(s.At(7, 7)) {
		t.Error("the digest depends on the log index")
	}
}

func TestDigest_SurvivesSnapshot(t *testing.T) {
	s := rich(t)
	restored, err := Restore(s.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	if new(Digester).Of(s) != new(Digester).Of(restored) {
		t.Error("the digests differ")
	}
}

// A server of level 2 stores fields of a new group that it does not know, which later servers drop from the
// same log entry. After its upgrade it must agree with them.
func TestDigest_SurvivesSnapshotOfAnOlderServer(t *testing.T) {
	older := do(t, New(), &musterv1.Group{Id: "g", Level: 4, MinDataPlanes: 2})
	upgraded := throughFormat1(t, older)
	if want := do(t, New(), &musterv1.Group{Id: "g"}); new(Digester).Of(upgraded) != new(Digester).Of(want) {
		t.Error("the upgraded server has another state")
	}
}

// throughFormat1 returns a state after a program of 0.2 has saved it.
func throughFormat1(t *testing.T, s *State) *State {
	t.Helper()
	restored, err := Restore(func(yield func(*musterv1.SnapshotRecord, error) bool) {
		sum := newChecksum()
		for r := range s.records(1) {
			data, err := marshal.Marshal(r)
			sum.add(data)
			if !yield(r, err) {
				return
			}
		}
		yield(sum.trailer(), nil)
	})
	if err != nil {
		t.Fatal(err)
	}
	return restored
}
