package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// restoreUnchecked starts a server and restores a backup, old.snap, whose group has objects that
// no validation has seen.
func restoreUnchecked(t *testing.T, objects string) *machine {
	t.Helper()
	m := newMachine(t)
	file, problems := resource.DecodeFile("stored.yaml", []byte(objects))
	m.must(problems.Err())
	commit := &musterv1.CommitCommand{Group: "default"}
	for _, r := range file.Resources {
		commit.Changes = append(commit.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	store, err := raftstore.Open(raftstore.Config{
		DataDir: filepath.Join(t.TempDir(), "raft"), ServerID: "old", Bootstrap: true, ApplyTimeout: time.Minute, Logger: slog.New(slog.DiscardHandler),
	})
	m.must(err)
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- store.Run(ctx) }()
	defer func() { stop(); m.must(<-done) }()
	for _, cmd := range []*musterv1.Command{
		{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "default", Name: "default", Level: state.GroupLevel, UpgradedTo: uint32(release.Current)}}},
		{Command: &musterv1.Command_Commit{Commit: commit}},
	} {
		cmd.Time = timestamppb.Now()
		result, err := store.Apply(t.Context(), cmd)
		m.must(err)
		m.must(result.Err)
	}
	var backup bytes.Buffer
	_, err = store.SaveSnapshot(t.Context(), &backup)
	m.must(err)
	m.write("old.snap", backup.String())

	m.insecureServer()
	m.says(0, "restored 1 group", "backup", "restore", "old.snap", "--yes")
	return m
}

// Release 68ca236 accepted these objects.
func TestStored_UnchangedObjectsPass(t *testing.T) {
	m := restoreUnchecked(t, `
services:
  - id: s
    name: "s\u202e"
    upstream: {nodes: [], checks: {active: {http_path: "/a b"}}}
    routes:
      - {id: slashes, name: slashes, uris: [/a//b, /100%]}
      - {id: letters, name: letters, uris: [/l], vars: [[arg_a, "~~", '^\pL+']]}
      - {id: quoted, name: quoted, uris: [/q/*], vars: [[uri, "~~", '\Qa.b']]}
consumers:
  - {username: ann, plugins: {key-auth: {key: " spaced"}}}
  - {username: bob, plugins: {key-auth: {key: "${KEY}"}}}`)
	m.says(0, "6 resources, no problem", "backup", "inspect", "old.snap", "--compile")
	const added = "routes: [{id: new, uris: [/new], service_id: s}]"
	m.write("added.yaml", added)
	for _, reveal := range []string{"--reveal-secrets=false", "--reveal-secrets"} {
		m.write("dump.yaml", m.says(0, "", "dump", reveal))
		m.says(cmdline.ExitInvalid, "", "lint", "dump.yaml")
		m.says(0, "6 unchanged", "diff", "dump.yaml")
		m.says(0, "6 resources unchanged", "apply", "dump.yaml", "--skip-invalid")
		m.says(0, "route/new created", "sync", "dump.yaml", "added.yaml", "--wait")
		m.says(0, "route/new deleted", "rollback", "--to", "r1", "--yes")
	}
	m.write("service.yaml", "services: [{id: s, name: s, upstream: {nodes: []}}]")
	m.says(0, "service/s updated", "apply", "service.yaml")
	m.says(0, "", "dp", "status", "--exit-code")

	for from, to := range map[string]string{"/100%": "/200%", "- /l\n": "- /m\n"} {
		dump := m.says(0, "", "dump")
		if !strings.Contains(dump, from) {
			t.Fatalf("no %q in\n%s", from, dump)
		}
		m.write("changed.yaml", strings.Replace(dump, from, to, 1))
		m.says(cmdline.ExitInvalid, "nothing was changed", "sync", "changed.yaml")
	}
}

func TestStored_FaultsAreNamed(t *testing.T) {
	m := restoreUnchecked(t, `
services:
  - name: shop
    upstream: {nodes: []}
    routes: [{name: admin, uris: [/admin/*], plugins: {new-auth: {}}}]
consumers: [{username: ann, plugins: {key-auth: {key: "$env://ANN_KEY"}}}]`)
	const closed = "route/admin responds with 503: plugins.new-auth: "
	m.write("other.yaml", "consumers: [{username: bob}]")
	m.says(0, "consumer/bob created", "apply", "other.yaml")
	for deadline := time.Now().Add(time.Minute); !strings.Contains(m.says(0, "", "dp", "status"), closed); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("dp status does not name the route")
		}
	}
	m.says(cmdline.ExitTimeout, "consumer/ann is served without a plugin", "dp", "status", "--exit-code")
	m.says(cmdline.ExitTimeout, closed, "dp", "status", "-A", "--exit-code", "-o", "json")
	m.says(0, closed, "wait", "--min-data-planes", "0", "--revision", "1")
	m.write("dump.yaml", m.says(0, "", "dump"))
	m.says(0, "4 resources unchanged", "sync", "dump.yaml", "--wait")

	//lint:ignore SA1019 the type of key that atrest.Generate makes
	key, err := age.GenerateX25519Identity()
	m.must(err)
	m.write("key", key.String())
	m.says(0, "saved", "backup", "save", "key.snap", "--recipient", key.Recipient().String())
	m.says(cmdline.ExitTimeout, closed, "backup", "inspect", "key.snap", "--compile", "--identity-file", "key")
	var reports []struct {
		Group  string
		Total  int
		Faults []struct{ Effect string }
	}
	m.must(json.Unmarshal([]byte(m.says(cmdline.ExitTimeout, "", "backup", "inspect", "old.snap", "--compile", "-o", "json")), &reports))
	if len(reports) != 1 || reports[0].Group != "default" || reports[0].Total != 2 || reports[0].Faults[0].Effect != "responds with 503" {
		t.Errorf("%+v", reports)
	}
}

func TestStored_WithheldRevisionIsNamed(t *testing.T) {
	m := restoreUnchecked(t, `global_rules: [{id: g, plugins: {new-auth: {}}}]`)
	m.says(cmdline.ExitTimeout, "would not be published", "backup", "inspect", "old.snap", "--compile")
	m.write("fixed.yaml", `global_rules: [{id: g, plugins: {key-auth: {}}}]`)
	m.says(0, "global_rule/g updated", "apply", "fixed.yaml", "--wait")
}

func TestShowFaults_AddsWarningsToJSON(t *testing.T) {
	report := &musterv1.CompileReport{Group: "g", Total: 50}
	for range 20 {
		report.Faults = append(report.Faults, &musterv1.CompileFault{Object: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "r"}, Effect: "responds with 503", Reason: "why"})
	}
	dps := []*musterv1.DataPlane{{Group: "g"}, {Group: "other"}}
	c := &client{Conn: &cmdline.Conn{App: &cmdline.App{Output: "json", Env: cmdline.Env{Stderr: &bytes.Buffer{}}}}}
	c.showFaults(t.Context(), []*musterv1.CompileReport{report}, dps)
	if w := dps[0].GetWarnings(); len(w) != 11 || w[0] != "route/r responds with 503: why" || w[10] != "40 more cannot be compiled" || len(dps[1].GetWarnings()) > 0 {
		t.Errorf("%v", dps)
	}
}
