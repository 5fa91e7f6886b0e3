package state

import (
	"crypto/sha256"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// credentials builds a state from commands, one second apart.
type credentials struct {
	t   *testing.T
	now time.Time
	*State
}

func secretHash(name string) []byte {
	sum := sha256.Sum256([]byte(name))
	return sum[:]
}

func (c *credentials) run(cmd *musterv1.Command) error {
	c.now = c.now.Add(time.Second)
	cmd.Time = timestamppb.New(c.now)
	var res Result
	c.State, res = c.Apply(cmd)
	return res.Err
}

func (c *credentials) keys(change *musterv1.ChangeApiKeysCommand) {
	c.t.Helper()
	if err := c.run(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: change}}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *credentials) joins(change *musterv1.ChangeJoiningCommand) {
	c.t.Helper()
	if err := c.run(&musterv1.Command{Command: &musterv1.Command_ChangeJoining{ChangeJoining: change}}); err != nil {
		c.t.Fatal(err)
	}
}

// add creates an API key and a single-use join token for each name.
func (c *credentials) add(names ...string) {
	for _, name := range names {
		c.keys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: secretHash(name), InFiles: name == "file"}}})
		c.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{
			Sha256: secretHash(name), ExpiresAt: timestamppb.New(c.now.Add(time.Hour)), Uses: proto.Uint32(1),
		}}})
	}
}

func (c *credentials) revokeKey(name string) {
	c.keys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Revoke{Revoke: &musterv1.RevokeApiKeysCommand{Name: name}}})
}

func (c *credentials) setAuthority(ca *musterv1.ClusterAuthority) {
	c.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_Authority{Authority: ca}})
}

func (c *credentials) works(s *State, name string) (key, token bool) {
	k, found := s.APIKey([sha256.Size]byte(secretHash(name)))
	_, token = s.JoinToken([sha256.Size]byte(secretHash(name)), c.now)
	return found && APIKeyWorks(k, c.now), token
}

func (c *credentials) restored(backup *State) *State {
	c.now = c.now.Add(time.Second)
	return backup.WithTrustOf(c.State, nil, c.now).WithAuditOf(c.State)
}

func TestWithTrustOf_RevivesNothingInTheSameCluster(t *testing.T) {
	c := &credentials{t, time.Unix(1e9, 0), New()}
	c.add("kept", "revoked", "rotated")
	backup, _ := c.readmit(&musterv1.Readmission{Role: musterv1.JoinRole_JOIN_ROLE_RELAY, Id: "ended", Until: timestamppb.New(c.now.Add(time.Hour))}, c.now)
	c.add("later")
	c.revokeKey("revoked")
	c.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_RevokeToken{RevokeToken: secretHash("revoked")}})
	c.keys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Rotate{Rotate: &musterv1.RotateApiKeyCommand{
		Name: "rotated", Sha256: secretHash("successor"), OldExpiresAt: timestamppb.New(c.now),
	}}})
	c.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_UseToken{UseToken: secretHash("rotated")}})
	restored := c.restored(backup)
	if relay := musterv1.JoinRole_JOIN_ROLE_RELAY; !backup.Readmitted(relay, "", "ended", c.now) || restored.Readmitted(relay, "", "ended", c.now) {
		t.Error("the readmission is not in the backup alone")
	}
	for name, want := range map[string]bool{"kept": true, "later": true, "revoked": false, "rotated": false} {
		if key, token := c.works(restored, name); key != want || token != want {
			t.Errorf("%s: the key works: %v, the token: %v", name, key, token)
		}
	}
}

func TestWithTrustOf_MergesInANewCluster(t *testing.T) {
	old, fresh := &credentials{t, time.Unix(1e9, 0), New()}, &credentials{t, time.Unix(1e9+100, 0), New()}
	old.add("old", "file")
	old.revokeKey("file")
	fresh.add("new")
	fresh.keys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: "file", Sha256: secretHash("file"), InFiles: true}}})
	fresh.State = fresh.restored(old.State)
	for name, want := range map[string]bool{"old": true, "new": true, "file": false} {
		if key, token := fresh.works(fresh.State, name); key != want || !token {
			t.Errorf("%s: the key works: %v, the token: %v", name, key, token)
		}
	}
	fresh.revokeKey("old")
	if key, _ := fresh.works(fresh.restored(old.State), "old"); key {
		t.Error("a second restore revives a key")
	}
}

func TestWithTrustOf_ANewerBackupRevokesWhatAnOlderOneBrought(t *testing.T) {
	old, fresh := &credentials{t, time.Unix(1e9, 0), New()}, &credentials{t, time.Unix(1e9, 0), New()}
	fresh.add("own") // before either backup
	old.add("kept", "revoked", "used", "file")
	older := old.State
	old.revokeKey("revoked")
	old.revokeKey("file")
	old.keys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Rotate{Rotate: &musterv1.RotateApiKeyCommand{
		Name: "used", Sha256: secretHash("successor"), OldExpiresAt: timestamppb.New(old.now.Add(time.Minute)),
	}}})
	old.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_RevokeToken{RevokeToken: secretHash("revoked")}})
	old.add("newer")
	for _, name := range []string{"used", "file"} {
		old.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_UseToken{UseToken: secretHash(name)}})
	}
	fresh.now = old.now.Add(2 * time.Minute)
	empty := fresh.State
	for _, order := range [][]*State{{older, old.State}, {old.State, older}} {
		fresh.State = empty
		for _, backup := range order {
			fresh.State = fresh.restored(backup)
		}
		for name, want := range map[string]bool{"own": true, "kept": true, "revoked": false, "used": false, "file": false, "newer": order[0] != older} {
			if key, token := fresh.works(fresh.State, name); key != want || token != want {
				t.Errorf("the older first: %v; %s: the key works: %v, the token: %v", order[0] == older, name, key, token)
			}
		}
	}
}

// group creates or deletes the group g, with an audit record.
func (c *credentials) group(action string) {
	c.t.Helper()
	cmd := &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}}
	if action == "delete-group" {
		cmd.Command = &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g"}}
	}
	if err := c.run(cmd); err != nil {
		c.t.Fatal(err)
	}
	records, err := proto.Marshal(&musterv1.AuditRecords{Records: []*musterv1.AuditRecord{
		{At: timestamppb.New(c.now.Add(time.Millisecond)), Action: action, Group: "g", Result: "ok"},
	}})
	if err != nil {
		c.t.Fatal(err)
	}
	c.State = c.addAudit(&musterv1.AuditBatch{Id: []byte(c.now.String()), Records: records}, c.now)
}

// admit creates a join token for the group g, and returns the admission of its certificates.
func (c *credentials) admit() time.Time {
	c.joins(&musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{
		Sha256: secretHash(c.now.String()), Group: "g", ExpiresAt: timestamppb.New(c.now.Add(time.Hour)),
	}}})
	return c.now
}

func (c *credentials) expectRevoked(step string, want map[time.Time]bool) {
	c.t.Helper()
	for admitted, revoked := range want {
		if r := c.Revoked().Covering(musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, "g", "x", admitted); (r != nil) != revoked {
			c.t.Errorf("%s: the admission at %d is revoked by %v", step, admitted.Unix(), r)
		}
	}
}

func TestWithTrustOf_AReusedID(t *testing.T) {
	c := &credentials{t, time.Unix(1e9, 0), New()}
	c.group("create-group")
	backup := c.State
	want := map[time.Time]bool{c.admit(): false}
	c.group("delete-group")
	if s := c.restored(backup); s.Revoked() != nil {
		t.Errorf("a group that was only deleted has revocations: %v", s.Revoked().All())
	}
	for _, step := range []string{"deleted again", "twice reused"} {
		c.group("create-group")
		want[c.admit()] = true
		c.group("delete-group")
		if step == "twice reused" {
			c.group("create-group")
			want[c.admit()] = true
		}
		for name, groups := range map[string][]string{"only": {"g"}, "both": {"g", "h"}, "file": {"g"}} {
			c.keys(&musterv1.ChangeApiKeysCommand{Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{
				Name: step + name, Sha256: secretHash(step + name), InFiles: name == "file", Grant: &musterv1.Grant{Groups: groups},
			}}})
		}
		c.State = c.restored(backup)
		want[c.admit()] = false
		c.expectRevoked(step, want)
		only, _ := c.apiKeys.Get(secretHash(step + "only"))
		both, _ := c.apiKeys.Get(secretHash(step + "both"))
		file, _ := c.apiKeys.Get(secretHash(step + "file"))
		if only != nil || !slices.Equal(both.GetGrant().GetGroups(), []string{"h"}) || !file.GetRevoked() {
			t.Errorf("%s: keys %v, %v, %v", step, only, both, file)
		}
		c.group("delete-group")
	}
}

func TestWithTrustOf_ALaterGroupReplacesAnEarlierOne(t *testing.T) {
	old := &credentials{t, time.Unix(1e9, 0), New()}
	old.group("create-group")
	older := old.State
	old.group("delete-group")
	old.group("create-group")
	want := map[time.Time]bool{old.admit(): false}
	fresh := &credentials{t, old.now.Add(time.Hour), New()}
	fresh.State = fresh.restored(older)
	want[fresh.admit()] = true
	fresh.State = fresh.restored(old.State)
	fresh.expectRevoked("the newer backup", want)
}

func TestWithTrustOf_KeepsOnlyCurrentReadmissions(t *testing.T) {
	const role = musterv1.JoinRole_JOIN_ROLE_RELAY
	c := &credentials{t, time.Unix(1e9, 0), New()}
	run := func(cmd *musterv1.Command) {
		if err := c.run(cmd); err != nil {
			t.Fatal(err)
		}
	}
	readmit := func(group, id string, ttl time.Duration) {
		run(&musterv1.Command{Command: &musterv1.Command_Readmit{Readmit: &musterv1.Readmission{Role: role, Group: group, Id: id, Until: timestamppb.New(c.now.Add(ttl))}}})
	}
	readmit("", "ended", time.Hour)
	backup := c.State
	readmit("", "ended", 0)
	readmit("", "later", time.Hour)
	run(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
	readmit("g", "of-a-removed-group", time.Hour)
	restored := c.restored(backup)
	if got := restored.joining.readmissions(); len(got) != 1 || !restored.Readmitted(role, "", "later", c.now) {
		t.Errorf("readmissions after the restore: %v", got)
	}
}

func TestReplaceAuthority(t *testing.T) {
	c := &credentials{t, time.Unix(1e9, 0), New()}
	first, second := []byte("first"), []byte("second")
	c.setAuthority(&musterv1.ClusterAuthority{Certificate: first})
	c.add("token")
	c.setAuthority(&musterv1.ClusterAuthority{Certificate: second, Chain: [][]byte{first}, Version: 1})
	if _, works := c.works(c.State, "token"); !works {
		t.Error("after a rotation the token does not work")
	}
	stale := &musterv1.ChangeJoiningCommand{Change: &musterv1.ChangeJoiningCommand_Authority{Authority: &musterv1.ClusterAuthority{Version: 2}}}
	if c.run(&musterv1.Command{Command: &musterv1.Command_ChangeJoining{ChangeJoining: stale}}) == nil {
		t.Error("a concurrent rotation replaces the first")
	}
	c.setAuthority(&musterv1.ClusterAuthority{Certificate: second, Version: 2, Replaces: 1})
	if _, works := c.works(c.State, "token"); works {
		t.Error("a token of the retired CA works")
	}
}
