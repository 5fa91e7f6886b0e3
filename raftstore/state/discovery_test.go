package state

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/openid"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestDocuments_AreKeptFromLevel3(t *testing.T) {
	const at = "https://id.test/.well-known/openid-configuration"
	guarded := func() *musterv1.Change {
		s := service("s", "")
		s.GetService().Plugins = map[string]*structpb.Struct{openid.Plugin: {Fields: map[string]*structpb.Value{"discovery": structpb.NewStringValue(at)}}}
		return put(s)
	}
	learn := func() *musterv1.CommitCommand {
		return &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{at: openid.Placeholder}}
	}
	check := func(what string, st *State, want bool) {
		t.Helper()
		restored, err := Restore(st.Snapshot())
		if err != nil {
			t.Fatal(err)
		}
		for _, s := range []*State{st, restored} {
			v := group(t, s, "g").View()
			_, known := v.Secret(at)
			e, found := v.Get(key2("service/s"))
			if known != want || (found && ((openid.Config(e.Served())["jwks_uri"] != nil) != want || len(openid.Config(e.Resource)) != 1)) {
				t.Errorf("%s: the document is known: %v; entry %v", what, known, e)
			}
			if refs := slices.Collect(v.SecretRefs()); len(refs) > 0 {
				t.Errorf("%s: secret managers would be asked for %q", what, refs)
			}
		}
	}
	old := do(t, New(), &musterv1.Group{Id: "g", Name: "g"}, commit("g", guarded()), learn())
	check("level 2", old, false)
	st := do(t, old, &musterv1.CommitCommand{Group: "g", Level: 4}, learn())
	check("level 4", st, true)
	if again := do(t, st, learn(), commit("g", guarded())); group(t, again, "g").Revision() != group(t, st, "g").Revision() {
		t.Error("the same document and object make a revision")
	}
	check("backup of an older command line", throughFormat1(t, st), false)
	check("lowered", do(t, st, &musterv1.CommitCommand{Group: "g", Level: 2}), false)
	check("unused", do(t, st, commit("g", del("service/s"))), false)
}
