package snapshot

import (
	"bytes"
	"slices"
	"testing"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestSharing_EncodesTheSameWithoutACopyOfCommonBodies(t *testing.T) {
	cluster := func(name, body string) Upsert {
		return Upsert{Key: compile.Key{TypeURL: wire.ClusterType, Name: name}, Body: []byte(body)}
	}
	common := Empty("blank", 0).Apply(wire.NewVersion(0, 1), []Upsert{cluster("same", "a"), cluster("other", "b")}, nil)
	kept, _ := common.Set(wire.ClusterType, View{}).Get("same")
	up := []Upsert{cluster("same", "a"), cluster("other", "c"), cluster("own", "a")}
	for _, v := range []wire.Version{wire.NewVersion(2, 0), wire.NewVersion(2, 7)} {
		plain, sharing := Empty("g", 2).Apply(v, up, nil), Empty("g", 2).Sharing(common).Apply(v, up, nil)
		for _, typeURL := range []string{wire.ClusterType, wire.RelayedType} {
			view := View{Relay: typeURL == wire.RelayedType}
			for want := range plain.Set(typeURL, view).All() {
				got, _ := sharing.Set(typeURL, view).Get(want.Name)
				if !bytes.Equal(got.appendTo(nil), want.appendTo(nil)) || !bytes.Equal(got.Any(), want.Any()) || got.size() != want.size() {
					t.Errorf("%s at %s is %q, want %q", want.Name, v, got.appendTo(nil), want.appendTo(nil))
				}
			}
		}
		if got, _ := sharing.Set(wire.ClusterType, View{}).Get("same"); &got.Body[0] != &kept.Body[0] {
			t.Errorf("at %s the common body was copied", v)
		}
	}
}

func TestUpsert_SharedBodyEncodesTheSame(t *testing.T) {
	v := wire.Version{Epoch: 1, Revision: 1}
	for _, size := range []int{0, 1, 200} {
		u := put(wire.ClusterType, "c", string(bytes.Repeat([]byte("x"), size)))
		copied := Empty("g", 1).Apply(v, []Upsert{u}, nil)
		u.Shared = true
		shared := Empty("g", 1).Apply(v, []Upsert{u}, nil)
		for _, typeURL := range []string{wire.ClusterType, wire.RelayedType} {
			view := View{Relay: typeURL == wire.RelayedType}
			got, want := slices.Collect(shared.Set(typeURL, view).All())[0], slices.Collect(copied.Set(typeURL, view).All())[0]
			if !bytes.Equal(got.appendTo(nil), want.appendTo(nil)) || !bytes.Equal(got.Any(), want.Any()) || got.size() != want.size() {
				t.Errorf("%s of %d bytes: %q, want %q", typeURL, size, got.appendTo(nil), want.appendTo(nil))
			}
			if size > 0 && (&got.Body[0] != &u.Body[0] || &got.Encoded[0] != &u.Body[0]) {
				t.Errorf("%s of %d bytes: the body was copied", typeURL, size)
			}
		}
	}
}
