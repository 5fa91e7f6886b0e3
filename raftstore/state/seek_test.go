package state

import (
	"iter"
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestView_AfterContinuesAScan(t *testing.T) {
	const route, credential = musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_CREDENTIAL
	ids, txn := []string{"a", "a-", "a0", "ab", "b"}, View{}.txn()
	for _, parent := range ids {
		for _, id := range ids {
			for _, r := range []*musterv1.Resource{
				{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: id + parent, ServiceId: parent}}},
				{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{Id: id, Consumer: parent}}},
				{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: parent}}},
			} {
				txn.set(&Entry{Key: resource.KeyOf(r), Resource: r})
			}
		}
	}
	for _, v := range []View{{}, txn.commit()} {
		for _, c := range []struct {
			kind   musterv1.Kind
			parent string
			scan   iter.Seq[*Entry]
		}{
			{route, "", v.All(route)},
			{route, "a", v.RoutesOf("a")},
			{route, "none", v.RoutesOf("none")},
			{credential, "", v.All(credential)},
			{credential, "a0", v.Credentials("a0")},
			{musterv1.Kind_KIND_SERVICE, "a", View{}.Entries()},
		} {
			for _, id := range append([]string{"", "0", "aa", "a/b", "a0/", "a0/a", "a0/a1", "z"}, ids...) {
				want := slices.DeleteFunc(slices.Collect(c.scan), func(e *Entry) bool { return e.Key.ID <= id })
				if got := slices.Collect(v.After(c.kind, c.parent, id)); !slices.Equal(got, want) {
					t.Errorf("%v of %q after %q: got %d entries, want %d", c.kind, c.parent, id, len(got), len(want))
				}
			}
		}
	}
}
