package state

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func keyHash(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

func changeKeys(seconds int64, change any) *musterv1.Command {
	c := &musterv1.ChangeApiKeysCommand{}
	switch change := change.(type) {
	case *musterv1.ApiKey:
		c.Change = &musterv1.ChangeApiKeysCommand_Create{Create: change}
	case *musterv1.RevokeApiKeysCommand:
		c.Change = &musterv1.ChangeApiKeysCommand_Revoke{Revoke: change}
	case *musterv1.RotateApiKeyCommand:
		c.Change = &musterv1.ChangeApiKeysCommand_Rotate{Rotate: change}
	case *musterv1.ApiKeysUsedCommand:
		c.Change = &musterv1.ChangeApiKeysCommand_Used{Used: change}
	}
	return &musterv1.Command{Author: "ann", Time: at(seconds), Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: c}}
}

// working lists the names and secrets of the keys that work.
func working(s *State, seconds int64, secrets ...string) string {
	var out []string
	for _, secret := range secrets {
		if k, ok := s.APIKey([32]byte(keyHash(secret))); ok && APIKeyWorks(k, at(seconds).AsTime()) {
			out = append(out, k.GetName()+":"+secret)
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func TestApply_APIKeys(t *testing.T) {
	create := func(name, secret string, expires int64) *musterv1.ApiKey {
		k := &musterv1.ApiKey{Name: name, Sha256: keyHash(secret), Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_EDITOR, Groups: []string{"g"}}}
		if expires != 0 {
			k.ExpiresAt = at(expires)
		}
		return k
	}
	inFile := create("ops", "o", 0)
	inFile.InFiles = true
	s := New()
	for i, step := range []struct {
		at     int64
		change any
		err    string
		want   string // what works just afterwards
	}{
		{10, create("ci", "a", 0), "", "ci:a"},
		{11, create("ci", "b", 0), `API key "ci" already exists`, "ci:a"},
		{11, create("bob", "a", 0), `API key "ci" already exists`, "ci:a"},
		{12, create("temp", "t", 20), "", "ci:a temp:t"},
		{13, inFile, "", "ci:a ops:o temp:t"},
		{14, &musterv1.RotateApiKeyCommand{Name: "ci", Sha256: keyHash("b"), OldExpiresAt: at(30)}, "", "ci:a ci:b ops:o temp:t"},
		{15, &musterv1.RotateApiKeyCommand{Name: "bob", Sha256: keyHash("c"), OldExpiresAt: at(30)}, `API key "bob" not found`, "ci:a ci:b ops:o temp:t"},
		{20, create("temp", "u", 0), "", "ci:a ci:b ops:o temp:u"}, // the first one has expired
		{30, &musterv1.ApiKeysUsedCommand{Sha256: [][]byte{keyHash("b"), keyHash("nobody")}, At: at(30)}, "", "ci:b ops:o temp:u"},
		{31, &musterv1.RotateApiKeyCommand{Name: "ops", Sha256: keyHash("p"), OldExpiresAt: at(32)}, "", "ci:b ops:o ops:p temp:u"},
		{40, &musterv1.RevokeApiKeysCommand{Name: "ops"}, "", "ci:b temp:u"},
		{41, &musterv1.RevokeApiKeysCommand{Name: "ops"}, `API key "ops" not found`, "ci:b temp:u"},
		{42, inFile, `API key "ops" already exists`, "ci:b temp:u"}, // revoked, and copies may be left
		{43, &musterv1.RevokeApiKeysCommand{Name: "old", InFiles: [][]byte{keyHash("f")}}, "", "ci:b temp:u"},
		{44, create("new", "f", 0), `API key "old" already exists`, "ci:b temp:u"},
	} {
		next, result := s.Apply(changeKeys(step.at, step.change))
		if got := fmt.Sprint(result.Err); got != step.err && (step.err != "" || result.Err != nil) {
			t.Fatalf("step %d: %s, want %s", i, got, step.err)
		}
		s = next
		if got := working(s, step.at, "a", "b", "c", "f", "o", "p", "t", "u"); got != step.want {
			t.Fatalf("step %d: works: %s, want %s", i, got, step.want)
		}
		again, err := restore(records(t, s))
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(encoded(t, s), encoded(t, again)) {
			t.Fatalf("step %d: a snapshot does not hold the keys", i)
		}
	}
	for hash, revoked := range map[string]bool{"o": true, "f": true} {
		if k, ok := s.APIKey([32]byte(keyHash(hash))); !ok || k.GetRevoked() != revoked || k.GetGrant() != nil {
			t.Errorf("%s: %v, %v", hash, k, ok)
		}
	}
	if k, _ := s.APIKey([32]byte(keyHash("b"))); k.GetUsedAt().GetSeconds() != 30 || k.GetCreatedBy() != "ann" || k.GetGrant().GetGroups()[0] != "g" {
		t.Errorf("the successor is %v", k)
	}
}

func TestApply_APIKeysAreBounded(t *testing.T) {
	s := New()
	for i := range MaxAPIKeys {
		s.apiKeys, _, _ = s.apiKeys.Insert(keyHash(itoa(i)), &musterv1.ApiKey{Name: itoa(i), Sha256: keyHash(itoa(i))})
	}
	if _, r := s.Apply(changeKeys(1, &musterv1.ApiKey{Name: "more", Sha256: keyHash("more")})); r.Err == nil || !strings.Contains(r.Err.Error(), "revoke some") {
		t.Error(r.Err)
	}
}
