package revoked

import (
	"slices"
	"strconv"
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

func TestTrimmed_DropsTheOldestOfDeletedGroups(t *testing.T) {
	all := []*musterv1.Revocation{{Group: "live", At: &timestamppb.Timestamp{}}, {Role: musterv1.JoinRole_JOIN_ROLE_RELAY, Id: "north", At: &timestamppb.Timestamp{}}}
	for i := range maxOfDeleted + 2 {
		all = append(all, &musterv1.Revocation{Group: strconv.Itoa(i), At: &timestamppb.Timestamp{Seconds: int64(i)}})
	}
	exists := func(group string) bool { return group == "live" }
	l := new(List).With(all...).Trimmed(exists)
	for _, r := range all {
		kept := l.Covering(r.GetRole(), r.GetGroup(), r.GetId(), r.GetAt().AsTime()) != nil
		if want := r.GetGroup() != "0" && r.GetGroup() != "1"; kept != want {
			t.Errorf("%v is kept: %t", r, kept)
		}
	}
	if l.Trimmed(exists) != l {
		t.Error("a list within the bound was copied")
	}
}
