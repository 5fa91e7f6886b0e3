package revoked

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestList_CoversWhatAnyRevocationCovers(t *testing.T) {
	const plane, relay = musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, musterv1.JoinRole_JOIN_ROLE_RELAY
	revocation := rapid.Custom(func(t *rapid.T) *musterv1.Revocation {
		r := proto.CloneOf(rapid.SampledFrom([]*musterv1.Revocation{
			{Group: "a"}, {Group: "a", Role: plane, Id: "x"}, {Group: "a", Role: plane, Id: "y"}, {Group: "b", Role: plane, Id: "x"},
			{Group: "a", Role: relay, Id: "x"}, {Role: relay, Id: "x"},
		}).Draw(t, "holder"))
		r.At = &timestamppb.Timestamp{Seconds: rapid.Int64Range(0, 5).Draw(t, "at")}
		if since := rapid.Int64Range(0, r.At.Seconds).Draw(t, "since"); since > 0 {
			r.Since = &timestamppb.Timestamp{Seconds: since}
		}
		return r
	})
	rapid.Check(t, func(t *rapid.T) {
		var l *List
		all := rapid.SliceOf(revocation).Draw(t, "revocations")
		for _, r := range all {
			if l = l.With(r); l.With(proto.CloneOf(r)) != l {
				t.Fatal("the same revocation again changes the list")
			}
		}
		h := revocation.Draw(t, "admitted")
		want := slices.ContainsFunc(all, func(r *musterv1.Revocation) bool {
			return r.At.Seconds >= h.At.Seconds && r.Since.GetSeconds() <= h.At.Seconds && (r.Group == "" || r.Group == h.Group) && (r.Id == "" || r.Id == h.Id && r.Role == h.Role)
		})
		if got := l.Covering(h.Role, h.Group, h.Id, h.At.AsTime()); (got != nil) != want {
			t.Fatalf("covered by %v, want %v", got, want)
		}
	})
}
