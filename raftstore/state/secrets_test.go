package state

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestSecrets_StandBesideTheHistory(t *testing.T) {
	const ref = "$secret://vault/1/ann/key"
	credential := func(key string) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_Credential{Credential: &musterv1.Credential{
			Id: "k", Consumer: "ann", Name: "k",
			Plugins: map[string]*structpb.Struct{"key-auth": {Fields: map[string]*structpb.Value{"key": structpb.NewStringValue(key)}}},
		}}})
	}
	served := func(st *State) string {
		g, _ := st.Group("g")
		e, found := g.View().Get(resource.CredentialKey("ann", "k"))
		if !found {
			t.Fatal("there is no credential")
		}
		return e.Served().GetCredential().GetPlugins()["key-auth"].GetFields()["key"].GetStringValue()
	}
	secrets := func(values map[string]string, changes ...*musterv1.Change) *musterv1.CommitCommand {
		c := commit("g", changes...)
		c.Secrets = values
		return c
	}
	st := do(t, New(), &musterv1.Group{Id: "g", Name: "g"}, secrets(nil, put(consumer("ann")), credential(ref)))
	if got := served(st); got != "" {
		t.Errorf("with an unknown secret the key is %q", got)
	}
	st = do(t, st, secrets(map[string]string{ref: "blue-key", "$env://UNUSED": "x"}))
	if got := served(st); got != "blue-key" {
		t.Errorf("the key is %q, want the secret", got)
	}
	st = do(t, st, secrets(map[string]string{ref: "green-key"}))
	if got := served(st); got != "green-key" {
		t.Errorf("the key is %q, want the new secret", got)
	}
	g, _ := st.Group("g")
	if got := slices.Collect(g.View().SecretRefs()); !slices.Equal(got, []string{ref}) || g.Revision() != 3 {
		t.Errorf("references %q at revision %d", got, g.Revision())
	}
	if _, known := g.View().Secret("$env://UNUSED"); known {
		t.Error("a secret is kept that nothing refers to")
	}

	records := 0
	restored, err := Restore(func(yield func(*musterv1.SnapshotRecord, error) bool) {
		for r, err := range st.Snapshot() {
			if text := r.String(); r.GetSecret() == nil && slices.ContainsFunc([]string{"blue-key", "green-key"}, func(s string) bool { return strings.Contains(text, s) }) {
				t.Errorf("a record holds a secret: %s", text)
			}
			records++
			if !yield(r, err) {
				return
			}
		}
	})
	if err != nil || records == 0 {
		t.Fatal(err)
	}
	if got := served(restored); got != "green-key" {
		t.Errorf("after a restore the key is %q", got)
	}
	was, _ := st.Checksum()
	if is, _ := restored.Checksum(); is != was || new(Digester).Of(st) != new(Digester).Of(restored) {
		t.Error("the restored state differs")
	}
	st = do(t, restored, &musterv1.CommitCommand{Group: "g", DeletedSecrets: []string{ref}})
	if restored, err = Restore(st.Snapshot()); err != nil {
		t.Fatal(err)
	}
	g, _ = restored.Group("g")
	if _, known := g.View().Secret(ref); known || !g.View().SecretDeleted(ref) || served(st) != "" || served(restored) != "" {
		t.Errorf("after the deletion the key is %q, and after a restore %q", served(st), served(restored))
	}
	if new(Digester).Of(st) != new(Digester).Of(restored) {
		t.Error("with a deleted secret the state is restored differently")
	}
	st = do(t, restored, secrets(nil, credential("written out")))
	if group(t, st, "g").View().SecretDeleted(ref) {
		t.Error("a deleted secret is remembered that nothing refers to")
	}
	g, _ = st.Group("g")
	if _, known := g.View().Secret(ref); known || served(st) != "written out" {
		t.Errorf("the key is %q, and the secret kept: %v", served(st), known)
	}
}
