package raftstore

import (
	"bytes"
	"encoding/hex"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

var rewrite = flag.Bool("rewrite", false, "write the golden log entries of this version")

// examples holds one command of every type. Never change one: add another.
func examples() map[string]*musterv1.Command {
	expected := uint64(4)
	at := &timestamppb.Timestamp{Seconds: 1_800_000_000, Nanos: 5}
	group := &musterv1.Group{Id: "g", Name: "prod", Labels: map[string]string{"a": "1", "b": "2"}, Type: "api7_gateway", ControlPlaneKeyPrefix: "/p", HistoryLimit: 7}
	route := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r", ServiceId: "s", Uris: []string{"/x/*"}}}}
	commit := &musterv1.CommitCommand{
		Group: "g", ExpectedRevision: &expected, Message: "why",
		Changes: []*musterv1.Change{
			{Action: &musterv1.Change_Put{Put: route}},
			{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SSL, Id: "c"}}},
		},
	}
	settings := &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{ProxyProtocol: proto.Bool(true)}}}
	shared := &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: "u", Nodes: []*musterv1.Node{{Host: "10.0.0.1", Port: 80}}}}}
	referring := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r", UpstreamId: "u", PluginConfigId: "p", Uris: []string{"/x/*"}}}}
	members := &musterv1.Resource{Kind: &musterv1.Resource_ConsumerGroup{ConsumerGroup: &musterv1.ConsumerGroup{Id: "p"}}}
	member := &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: "alice", GroupId: "p"}}}
	listener := &musterv1.Resource{Kind: &musterv1.Resource_Listener{Listener: &musterv1.Listener{Id: "l", Port: 8081}}}
	bound := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r", ServiceId: "s", Uris: []string{"/x/*"}, ListenerIds: []string{"l"}}}}
	large := proto.CloneOf(commit)
	large.Changes[0].GetPut().GetRoute().Desc = strings.Repeat("0123456789", 1000)
	judged, on := proto.CloneOf(commit), uint64(0x1122334455667788)
	judged.Mark, judged.JudgedOn = 0x8877665544332211, &on
	return map[string]*musterv1.Command{
		"create_group":  {Author: "alice", Time: at, RequestId: "r1", Command: &musterv1.Command_CreateGroup{CreateGroup: group}},
		"update_group":  {Author: "alice", Time: at, Command: &musterv1.Command_UpdateGroup{UpdateGroup: group}},
		"delete_group":  {Author: "bob", Time: at, Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g", Force: true}}},
		"commit":        {Author: "bob", Time: at, RequestId: "r2", Command: &musterv1.Command_Commit{Commit: commit}},
		"commit_judged": {Author: "bob", Time: at, RequestId: "r3", Command: &musterv1.Command_Commit{Commit: judged}},
		"commit_large":  {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: large}},
		"commit_settings": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: settings}}},
		}}},
		"commit_shared": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: shared}}, {Action: &musterv1.Change_Put{Put: referring}}},
		}}},
		"commit_consumer_groups": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: members}}, {Action: &musterv1.Change_Put{Put: member}}},
		}}},
		"commit_secrets": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{"$env://KEY": "k"}}}},
		"commit_listeners": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: listener}}, {Action: &musterv1.Change_Put{Put: bound}}},
		}}},
		"commit_gateway_fields": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{
				Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: "u", RetryStatuses: []int32{502}}},
			}}}},
		}}},
		"claim_group": {Author: "bob", Time: at, Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
			Group: &musterv1.Group{Id: "g", ManagedBy: new("kubernetes")}, Fields: []string{"managed_by"},
		}}},
		"create_group_level3": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 3}}},
		"set_level":           {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 3}}},
		"create_group_level4": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 4}}},
		"create_group_level5": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 5}}},
		"create_group_level6": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 6}}},
		"create_group_level7": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: 7}}},
		"create_template":     {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "t", Template: "platform"}}},
		"create_from_template": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}},
			TemplateCopies: []*musterv1.TemplateCopy{{Template: "t", Commit: &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{
				Put: &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{Username: "probe", Labels: map[string]string{"muster/owner": "platform"}}}},
			}}}}}}},
		"set_level4": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 4}}},
		"set_level5": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 5}}},
		"cluster_id": {Author: "muster", Time: at, ClusterId: "ABCDEF"},
		"set_level6": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 6}}},
		"set_level7": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 7}}},
		"upgrade":    {Author: "muster", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 7, UpgradedTo: 8}}},
		"commit_plugin": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Route{
				Route: &musterv1.Route{Id: "r", ServiceId: "s", Plugins: map[string]*structpb.Struct{"jwt-auth": {}}},
			}}}}},
		}}},
		"rollback":     {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", RollbackTo: 3}}},
		"change_group": {Author: "alice", Time: at, Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{Group: group, Fields: []string{"labels", "name"}}}},
		"create_api_key": {Author: "ann", Time: at, Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
			Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{
				Name: "ci", Sha256: bytes.Repeat([]byte{7}, 32), ExpiresAt: at,
				Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"g"}, Rules: []*musterv1.Rule{{Verb: "write", Kind: "route"}}},
			}},
		}}},
		"set_quota": {Author: "ann", Time: at, Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{
			Group: "g", Quota: &musterv1.Quota{Objects: proto.Uint64(100), Bytes: proto.Uint64(0), ChangesPerMinute: proto.Uint32(60)},
		}}},
		"add_audit": {Author: "srv-1", Time: at, Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{
			Id: []byte("0123456789abcdef"), Records: []byte("encoded records"),
		}}},
		"revoke_certificates": {Author: "alice", Time: at, Command: &musterv1.Command_RevokeCertificates{RevokeCertificates: &musterv1.Revocation{
			Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: "g", Id: "gw-1",
		}}},
		"change_acme": {Author: "muster", Time: at, Command: &musterv1.Command_ChangeAcme{ChangeAcme: &musterv1.ChangeAcmeCommand{Changes: []*musterv1.AcmeRecordChange{
			{ExpectedVersion: 1, Record: &musterv1.AcmeRecord{Issuer: "le", Name: "example.com", Version: 2, Groups: []string{"g"}, Failures: 1, NextAttemptAt: at}},
		}}}},
		"deny_code": {Author: "alice", Time: at, Command: &musterv1.Command_SetQuota{SetQuota: &musterv1.SetQuotaCommand{Group: "g", Quota: &musterv1.Quota{DenyCode: new(true)}}}},
		"commit_custom_plugin": {Author: "alice", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{
			{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: &musterv1.CustomPlugin{
				Id: "own", Source: "return {}", Env: map[string]string{"A": "b"}, Module: &musterv1.LuaModule{
					Digest: "d", Priority: 1, Phases: []string{"access"}, Schema: "{}", Requires: []string{"lib"}, Sets: []string{"args"}, ReadsBody: true, SetsPath: true,
				},
			}}}}},
		}}}},
		"readmit": {Author: "alice", Time: at, Command: &musterv1.Command_Readmit{Readmit: &musterv1.Readmission{
			Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: "g", Id: "gw-1", Until: at,
		}}},
		"change_joining": {Author: "alice", Time: at, Command: &musterv1.Command_ChangeJoining{ChangeJoining: &musterv1.ChangeJoiningCommand{
			Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{
				Sha256: []byte("0123456789abcdef0123456789abcdef"), Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: "g",
				ExpiresAt: at, Uses: proto.Uint32(2),
			}},
		}}},
		"start_rollout": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: &musterv1.Resource{
				Kind: &musterv1.Resource_Upstream{Upstream: &musterv1.Upstream{Id: "u", Nodes: []*musterv1.Node{{Host: "10.0.0.2", Port: 80}}}},
			}}}},
			Rollout: &musterv1.RolloutTransition{
				Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Cohort: []string{"gw-1"}, DataPlanes: 20,
				Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 5, Approve: true}, {Percent: 100}}},
			},
		}}},
		"start_rollout_pass_idle": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Rollout: &musterv1.RolloutTransition{
				Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 5}}, PassIdle: true},
			},
		}}},
		"finish_idle_rollout": {Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Rollout: &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_FINISH, Id: 2, Idle: true},
		}}},
		"abort_rollout": {Author: "bob", Time: at, Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
			Group: "g", Rollout: &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: 2},
		}}},
		"create_group_with_plan": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Rollout: "5%:2m"}}},
		"set_default_plan": {Author: "alice", Time: at, Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
			Group: &musterv1.Group{Id: "g", Rollout: "5%:2m"}, Fields: []string{"rollout"},
		}}},
		"create_group_with_webhook": {Author: "alice", Time: at, Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{
			Id: "g", Notifications: &musterv1.Notifications{Url: "https://chat.example.com/hook", Secret: "s"},
		}}},
		"remove_webhook": {Author: "alice", Time: at, Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
			Group: &musterv1.Group{Id: "g"}, Fields: []string{"notifications"},
		}}},
		"move_notification_cursor": {Time: at, Command: &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
			Group: &musterv1.Group{Id: "g", Epoch: 1, CreatedAt: at, Notifications: &musterv1.Notifications{
				Cursor: &musterv1.NotificationCursor{Revision: 7, LastEvent: "msg_1", Refusals: []uint64{9}},
			}},
			Fields: []string{"notifications.cursor"},
		}}},
		"raise_epoch": {Author: "muster", Time: at, Command: &musterv1.Command_RaiseEpoch{RaiseEpoch: &musterv1.RaiseEpochCommand{AtLeast: 9}}},
	}
}

// TestDecodeCommand_ReadsAllStoredEntries reads the golden entries, which are
// never rewritten once released: a server must read the log of its predecessor.
func TestDecodeCommand_ReadsAllStoredEntries(t *testing.T) {
	for name, want := range examples() {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join("testdata", "entries", "v1", name+".hex")
			if _, err := os.Stat(path); err != nil && *rewrite {
				entry, err := encodeCommand(want)
				if err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(path, []byte(wrapHex(entry)), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			entry, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
			if err != nil {
				t.Fatal(err)
			}
			got, err := decodeCommand(entry)
			if err != nil {
				t.Fatal(err)
			}
			if !proto.Equal(got, want) {
				t.Errorf("read %v, want %v", got, want)
			}
		})
	}
}

// 0.7 skips an entry whose type is not the one that it would have written, except that any plain commit may have 17. It stops at 38.
func TestEncodeCommand_TypesAreThoseThatThePreviousReleaseExpects(t *testing.T) {
	all := examples()
	for name, want := range map[string]uint16{
		"create_group": 10, "commit": 17, "commit_large": 17, "rollback": 17,
		"commit_plugin": 17, "commit_settings": 17, "commit_shared": 17, "commit_consumer_groups": 17,
		"commit_secrets": 17, "commit_listeners": 17, "commit_gateway_fields": 17,
		"create_group_level3": 33, "set_level": 33,
		"create_group_level4": 34, "set_level4": 34, "readmit": 34,
		"start_rollout": 34, "abort_rollout": 34, "create_group_with_plan": 34, "set_default_plan": 34,
		"create_group_level5": 35, "set_level5": 35,
		"create_group_with_webhook": 35, "remove_webhook": 35, "move_notification_cursor": 35,
		"create_group_level6": 36, "set_level6": 36, "create_template": 36, "create_from_template": 36, "change_acme": 36, "deny_code": 36,
		"create_group_level7": 37, "set_level7": 37, "start_rollout_pass_idle": 37, "finish_idle_rollout": 37,
		"upgrade": 38,
	} {
		entry, err := encodeCommand(all[name])
		if err != nil {
			t.Fatal(err)
		}
		if got := uint16(entry[4])<<8 | uint16(entry[5]); got != want {
			t.Errorf("%s has type %d, want %d", name, got, want)
		}
	}
}

// Skipping the entry would leave this server without a group that the older ones have.
func TestDecodeCommand_GroupThatAnOlderServerCreatedWithALevel(t *testing.T) {
	body, err := proto.Marshal(examples()["create_group_level3"])
	if err != nil {
		t.Fatal(err)
	}
	cmd, err := decodeCommand(sealEntry(codecVersion, flagRequired, typeCreateGroup, body))
	if g := cmd.GetCreateGroup(); err != nil || g.GetId() != "g" || g.GetLevel() != 0 {
		t.Errorf("read %v, %v", cmd, err)
	}
}

// A server of level 3 logs the fields of level 4 that a client sent, and creates the group without them.
func TestDecodeCommand_Level3EntryHasNoFieldsOfLevel4(t *testing.T) {
	body, err := proto.Marshal(&musterv1.Command{Command: &musterv1.Command_CreateGroup{
		CreateGroup: &musterv1.Group{Id: "g", Level: 3, MinDataPlanes: 2, Rollout: "10%", Notifications: &musterv1.Notifications{Url: "https://a"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	cmd, err := decodeCommand(sealEntry(codecVersion, flagRequired, 33, body))
	if err != nil || !proto.Equal(cmd.GetCreateGroup(), &musterv1.Group{Id: "g", Level: 3}) {
		t.Errorf("read %v, %v", cmd, err)
	}
}

func wrapHex(data []byte) string {
	var out strings.Builder
	for len(data) > 0 {
		n := min(32, len(data))
		out.WriteString(hex.EncodeToString(data[:n]) + "\n")
		data = data[n:]
	}
	return out.String()
}

func TestDecodeCommand_GoldenEntryForEachType(t *testing.T) {
	seen := map[uint16]bool{}
	oneof := (&musterv1.Command{}).ProtoReflect().Descriptor().Oneofs().ByName("command")
	for _, cmd := range examples() {
		seen[commandType(cmd)] = true
		// From 0.4 on, the new commands of a release share its type.
		if field := cmd.ProtoReflect().WhichOneof(oneof); field != nil && (commandType(cmd) >= 34 || isCommit(commandType(cmd))) {
			seen[uint16(field.Number())] = true
		}
	}
	fields := oneof.Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); !seen[uint16(f.Number())] {
			t.Errorf("no golden entry of type %d, %s", f.Number(), f.Name())
		}
	}
}

func TestDecodeCommand_UnknownEntries(t *testing.T) {
	body := []byte("whatever")
	for _, c := range []struct {
		name  string
		entry []byte
		want  error
	}{
		{"an unknown type that is required", sealEntry(codecVersion, flagRequired, 99, body), ErrIncompatible},
		{"an unknown type that is ignorable", sealEntry(codecVersion, 0, 99, body), errSkip},
		{"a later codec that is required", sealEntry(codecVersion+1, flagRequired, typeCommit, body), ErrIncompatible},
		{"a later codec that is ignorable", sealEntry(codecVersion+1, 0, typeCommit, body), errSkip},
		{"an unknown flag", sealEntry(codecVersion, flagRequired|0x40, typeCommit, body), ErrIncompatible},
		{"a body that cannot be decoded", sealEntry(codecVersion, flagRequired, typeCommit, []byte{0xff}), ErrPoison},
		{"a body without a command", sealEntry(codecVersion, flagRequired, typeCommit, nil), ErrPoison},
		{"a body that does not inflate", sealEntry(codecVersion, flagRequired|flagDeflate, typeCommit, []byte{0xff}), ErrPoison},
		{"something else", []byte("hello, world"), errDamaged},
		{"nothing", nil, errDamaged},
	} {
		t.Run(c.name, func(t *testing.T) {
			if _, err := decodeCommand(c.entry); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}

// TestSplitBatch_ReadsAllStoredBatches is the same for several entries in one.
func TestSplitBatch_ReadsAllStoredBatches(t *testing.T) {
	path := filepath.Join("testdata", "entries", "v1", "batch.hex")
	names := []string{"create_group", "commit", "commit_large"}
	if *rewrite {
		var entries [][]byte
		for _, name := range names {
			entry, err := encodeCommand(examples()[name])
			if err != nil {
				t.Fatal(err)
			}
			entries = append(entries, entry)
		}
		if err := os.WriteFile(path, []byte(wrapHex(encodeBatch(entries))), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	batch, err := hex.DecodeString(strings.Join(strings.Fields(string(text)), ""))
	if err != nil {
		t.Fatal(err)
	}
	entries, err := splitBatch(batch)
	if err != nil || len(entries) != len(names) {
		t.Fatalf("%d entries, %v", len(entries), err)
	}
	for i, name := range names {
		if got, err := decodeCommand(entries[i]); err != nil || !proto.Equal(got, examples()[name]) {
			t.Errorf("%s: read %v, %v", name, got, err)
		}
	}
	for bit := range len(batch) * 8 {
		damaged := bytes.Clone(batch)
		damaged[bit/8] ^= 1 << (bit % 8)
		inner, err := splitBatch(damaged)
		if err == nil && len(inner) == 1 {
			_, err = decodeCommand(inner[0]) // it no longer passes for a batch
		}
		if err == nil {
			t.Fatalf("bit %d went unnoticed", bit)
		}
	}
}

func FuzzSplitBatch(f *testing.F) {
	f.Add([]byte{3, 1, 2, 3, 0})
	f.Fuzz(func(t *testing.T, body []byte) {
		entries, err := splitBatch(sealEntry(codecVersion, flagRequired, typeBatch, body))
		if err != nil {
			if !errors.Is(err, errDamaged) {
				t.Errorf("got %v", err)
			}
			return
		}
		again, err := splitBatch(encodeBatch(entries))
		if err != nil || len(again) != len(entries) {
			t.Errorf("%d entries became %d, %v", len(entries), len(again), err)
		}
	})
}

func TestInflate_Limit(t *testing.T) {
	data := deflate(make([]byte, 1001))
	if _, err := inflate(data, 1000); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v", err)
	}
	if out, err := inflate(data, 1001); err != nil || len(out) != 1001 {
		t.Errorf("%d bytes, %v", len(out), err)
	}
}

func TestDecodeCommand_DetectsFlippedBits(t *testing.T) {
	entry, err := encodeCommand(examples()["commit"])
	if err != nil {
		t.Fatal(err)
	}
	for bit := range len(entry) * 8 {
		damaged := bytes.Clone(entry)
		damaged[bit/8] ^= 1 << (bit % 8)
		if _, err := decodeCommand(damaged); !errors.Is(err, errDamaged) {
			t.Fatalf("bit %d: got %v", bit, err)
		}
	}
}

func TestEncodeCommand_CompressesLargeCommands(t *testing.T) {
	cmd := examples()["commit_large"]
	entry, err := encodeCommand(cmd)
	if err != nil {
		t.Fatal(err)
	}
	if len(entry) > proto.Size(cmd)/2 {
		t.Errorf("%d bytes for a command of %d", len(entry), proto.Size(cmd))
	}
}

func TestDecodeCommand_LargeCommitOfAnEarlierRelease(t *testing.T) {
	// The golden entry is small: the type says how to read it, not the size.
	golden, err := os.ReadFile(filepath.Join("testdata", "entries", "v1", "large_commit.hex"))
	if err != nil {
		t.Fatal(err)
	}
	entry, err := hex.DecodeString(strings.Join(strings.Fields(string(golden)), ""))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := decodeCommand(entry); err != nil || !proto.Equal(got, examples()["commit"]) {
		t.Errorf("read %v, %v", got, err)
	}
}

func FuzzDecodeCommand(f *testing.F) {
	for _, cmd := range examples() {
		entry, err := encodeCommand(cmd)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(entry[2], entry[3], uint16(entry[4])<<8|uint16(entry[5]), entry[headerSize:])
	}
	f.Fuzz(func(t *testing.T, version, flags byte, typ uint16, body []byte) {
		cmd, err := decodeCommand(sealEntry(version, flags, typ, body))
		if err != nil {
			if !errors.Is(err, errSkip) && !errors.Is(err, ErrIncompatible) && !errors.Is(err, ErrPoison) {
				t.Errorf("got %v", err)
			}
			return
		}
		entry, err := encodeCommand(cmd)
		if err != nil {
			t.Fatal(err)
		}
		again, err := decodeCommand(entry)
		if err != nil || !proto.Equal(cmd, again) {
			t.Errorf("%v became %v, %v", cmd, again, err)
		}
	})
}

func TestCodec_FieldSetAheadNeedsItsLevel(t *testing.T) {
	ssl := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Client: &musterv1.SslClient{AllowPlainHttp: new(true)}}}}
	settings := &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{Charset: "off"}}}
	owned := &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r", Labels: map[string]string{"muster/owner": "a"}}}}
	labelled := &musterv1.Resource{Kind: &musterv1.Resource_Settings{Settings: &musterv1.Settings{Labels: map[string]string{"a": "b"}}}}
	for r, want := range map[*musterv1.Resource]uint16{ssl: 35, settings: 35, owned: 36, labelled: 36} {
		commit := &musterv1.CommitCommand{Group: "g", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: r}}}}
		if got := commandType(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}}); got != want {
			t.Errorf("the entry with %v has the type %d", r, got)
		}
	}
}

func TestCodec_ARollbackWithOverridesNeedsLevel6(t *testing.T) {
	commit := &musterv1.CommitCommand{Group: "g", RollbackTo: 1}
	cmd := &musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}}
	if got := commandType(cmd); got != typeCommit {
		t.Errorf("a plain rollback has the type %d", got)
	}
	commit.RollbackOverrides = []*musterv1.Resource{{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s"}}}}
	if got := commandType(cmd); got != 36 {
		t.Errorf("one with overrides has the type %d", got)
	}
}

func TestCodec_DeletingASecretNeedsLevel4(t *testing.T) {
	cmd := &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", DeletedSecrets: []string{"$env://A"}}}}
	entry, err := encodeCommand(cmd)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := decodeCommand(entry); err != nil || !proto.Equal(got, cmd) || commandType(got) != 34 {
		t.Errorf("entry %x decodes to %v, %v", entry[:headerSize], got, err)
	}
}
