package cli

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// sharedGroup is the group default of a fake server, which keeps one revision. In it bob writes just before alice's transactions.
type sharedGroup struct {
	*testCluster
	server *fakeServer
}

func startSharedGroup(t *testing.T) sharedGroup {
	t.Helper()
	server, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.stop)
	g := sharedGroup{&testCluster{t: t, dir: t.TempDir(), vars: map[string]string{"MUSTER_ADDR": server.addr, "MUSTER_API_KEY": "alice-key"}}, server}
	g.muster("group", "create", "default", "--history-limit", "1")
	g.muster("group", "create", "staging")
	g.write("old.yaml", "services: [{id: shop, name: shop, upstream: {nodes: []}, routes: [{id: cart, name: cart, uri: /old}]}]\n")
	g.write("new.yaml", "services: [{id: shop, name: shop, upstream: {nodes: []}, routes: [{id: cart, name: cart, uri: /new}]}]\n")
	g.muster("apply", "old.yaml", "-g", "default")
	g.muster("apply", "new.yaml", "-g", "staging")
	return g
}

// bobWrites returns a function that stores the objects of a file. $n stands for the number of the write.
func (g sharedGroup) bobWrites(text string) func(expectingRequest) {
	n := 0
	return func(expectingRequest) {
		for range 2 { // so that the history loses the revision that alice has read
			n++
			file, problems := resource.DecodeFile("bob.yaml", []byte(strings.ReplaceAll(text, "$n", strconv.Itoa(n))))
			command := &musterv1.CommitCommand{Group: "default"}
			for _, r := range file.Resources {
				resource.Normalize(r)
				command.Changes = append(command.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
			}
			result, _ := g.server.store.Apply(g.t.Context(), &musterv1.Command{Author: "bob", Time: timestamppb.New(noon), Command: &musterv1.Command_Commit{Commit: command}})
			if len(problems) > 0 || result.Err != nil {
				g.t.Error(problems, result.Err)
			}
		}
	}
}

// writingCommands returns the commands that change route/cart, for one group and for several.
func writingCommands() (commands [][]string) {
	for _, command := range []string{"apply new.yaml", "sync new.yaml --kind services --yes", "delete service/shop --yes"} {
		commands = append(commands, strings.Fields(command+" -g default"), strings.Fields(command+" --groups default"))
	}
	return append(commands, strings.Fields("promote --from staging --yes --to default"), strings.Fields("promote --from staging --yes --groups default"))
}

func TestConflicts_AWriteLoopStarvesNoCommand(t *testing.T) {
	t.Parallel()
	for _, command := range writingCommands() {
		t.Run(strings.Join(command, " "), func(t *testing.T) {
			g := startSharedGroup(t)
			g.server.setBeforeWrite(g.bobWrites("consumers: [{username: tenant, desc: write $n}]"))
			g.muster(command...)
			g.prints(0, "/old", "dump", "-g", "default")
			g.prints(1, "tenant", "dump", "-g", "default")
		})
	}
}

func TestConflicts_AChangedObjectFailsTheCommand(t *testing.T) {
	t.Parallel()
	for _, command := range writingCommands() {
		t.Run(strings.Join(command, " "), func(t *testing.T) {
			g := startSharedGroup(t)
			g.server.setBeforeWrite(g.bobWrites("routes: [{id: cart, name: cart, service_id: shop, uri: /fix}]"))
			code, out, said := run(t, g.dir, g.vars, command...)
			if code != cmdline.ExitConflict || !strings.Contains(out+said, "route/cart was changed by bob") {
				t.Errorf("exit code %d\n%s%s", code, out, said)
			}
			g.prints(1, "/fix", "dump", "-g", "default")
		})
	}
}

func TestConflicts_AGrownCascadeFailsADeletion(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"-g", "--groups"} {
		g := startSharedGroup(t)
		// Only the retry, which no longer expects the group's revision, meets the new route.
		other := g.bobWrites("consumers: [{username: tenant, desc: write $n}]")
		addRoute := g.bobWrites("routes: [{id: added, name: added, service_id: shop, uri: /added}]")
		g.server.setBeforeWrite(func(req expectingRequest) {
			other(req)
			if req.GetExpectedObjects() != nil {
				addRoute(req)
			}
		})
		code, out, said := run(t, g.dir, g.vars, "delete", "service/shop", "--yes", flag, "default")
		if code != cmdline.ExitConflict || !strings.Contains(out+said, "route/added was created by bob") {
			t.Errorf("%s: exit code %d\n%s%s", flag, code, out, said)
		}
		g.muster("get", "route/cart", "-g", "default")
		g.muster("get", "route/added", "-g", "default")
	}
}

func TestConflicts_ARenewedCertificateIsNoChange(t *testing.T) {
	t.Parallel()
	g := startSharedGroup(t)
	g.server.acme.pair = testcert.New(t, time.Hour, "shop", "shop.example.com")
	if err := g.server.option("claim"); err != nil {
		t.Fatal(err)
	}
	renewals := 2
	g.server.setBeforeWrite(func(expectingRequest) {
		if renewals--; renewals >= 0 {
			if err := deliver(g.server.store, g.server.acme.pair); err != nil {
				t.Error(err)
			}
		}
	})
	g.muster("delete", "ssl/shop", "--yes", "--groups", "default")
	g.fails(cmdline.ExitNotFound, "get", "ssl/shop", "-g", "default")
}

func TestConflicts_OlderServersKeepTheCheckOfTheRevision(t *testing.T) {
	t.Parallel()
	g := startSharedGroup(t)
	bob := g.bobWrites("routes: [{id: cart, name: cart, service_id: shop, uri: /fix}]")
	g.server.setBeforeWrite(func(req expectingRequest) {
		commit := req.(*musterv1.CommitRequest)
		commit.ExpectedObjects = nil // as a server that does not know the field
		if commit.ExpectedRevision == nil {
			t.Error("a transaction expects no revision")
		}
		bob(req)
	})
	g.fails(cmdline.ExitConflict, "apply", "new.yaml", "--groups", "default")
	g.prints(1, "/fix", "dump", "-g", "default")
}

func TestRelease_KeepsWhatOnCallChangesMeanwhile(t *testing.T) {
	t.Parallel()
	const policy = "global_rules: {ip-restriction: {blacklist: [192.0.2.1]}, request-id: {header_name: x-$v}}\nconsumers: [{username: partner}]\n"
	for name, c := range map[string]struct{ urgent, flags, object string }{
		"a ban":              {"apply ban.yaml --urgent", "", "global_rule/platform.ip-restriction was changed by"},
		"a ban, with --wait": {"apply ban.yaml --urgent", "--wait", "global_rule/platform.ip-restriction was changed by"},
		"a revocation":       {"delete consumer/partner --yes", "", "consumer/partner was deleted"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRegions(t, "a", "b")
			r.write("ban.yaml", "global_rules: {ip-restriction: {blacklist: [192.0.2.1, 192.0.2.2]}}\n")
			r.write("policy.yaml", strings.ReplaceAll(policy, "$v", "old"))
			r.muster("apply", "policy.yaml", "-A", "--owner", "platform")
			r.muster("group", "update", "a", "--rollout", "100%:approve")
			r.write("policy.yaml", strings.ReplaceAll(policy, "$v", "new"))
			command := "sync policy.yaml --owner platform --yes " + c.flags

			said, end := r.start(command)
			approve := r.awaitApproval(said, "a")
			r.follow(c.urgent + " --owner platform --groups env=prod")
			kept := r.muster("dump", "-g", "b", "--owner", "platform")
			r.muster(approve...)
			row := end(cmdline.ExitConflict, "a:done b:refused")[1]
			wantDetail(t, row, c.object, true)
			if now := r.muster("dump", "-g", "b", "--owner", "platform"); now != kept {
				t.Errorf("group b has\n%s\nwant\n%s", now, kept)
			}

			// The hint shows the change. Once the files have it, the command passes.
			history, _, _ := strings.Cut(row.Try, ";")
			r.follow(history)
			r.write("policy.yaml", strings.ReplaceAll(kept, "x-old", "x-new"))
			r.expect(command, 0, "a:unchanged b:done")
		})
	}
}

func TestRelease_WarnsOfGroupsWithoutAPlan(t *testing.T) {
	t.Parallel()
	g := startSharedGroup(t)
	for flags, want := range map[string]bool{"--waves 1": true, "--undo": true, "": false} {
		_, _, said := run(t, g.dir, g.vars, strings.Fields("apply new.yaml --groups default "+flags)...)
		warning, wave := strings.Index(said, "warning: no rollout plan checks the traffic in default"), strings.Index(said, "Wave 1")
		if (warning >= 0) != want || warning > wave {
			t.Errorf("with %q:\n%s", flags, said)
		}
	}
}

func TestOwnerFlag_NamesWhatItLeavesOut(t *testing.T) {
	t.Parallel()
	g := startSharedGroup(t)
	g.write("owned.yaml", "routes: [{id: owned, uri: /owned, upstream: {nodes: []}}]\nconsumers: [{username: mallory}]\n")
	g.write("unowned.yaml", "consumers: [{username: mallory}]\n")
	g.muster("apply", "owned.yaml", "-g", "staging", "--owner", "shop")
	g.muster("apply", "unowned.yaml", "-g", "default")
	for command, want := range map[string]string{
		"promote --from staging --to default --dry-run":              `Without the objects of the owners ["shop"] in group staging`,
		"promote --from staging --to default --dry-run --owner shop": "Without the objects of group staging that have no owner",
		"delete consumer/mallory -A --owner shop --dry-run":          "consumer/mallory stays, because it does not belong to owner shop",
	} {
		if _, out, said := run(t, g.dir, g.vars, strings.Fields(command)...); !strings.Contains(out+said, want) {
			t.Errorf("%s does not say %q:\n%s%s", command, want, out, said)
		}
	}
}

func TestRollback_ConflictsOnlyWithWhatItWouldUndo(t *testing.T) {
	t.Parallel()
	for text, conflict := range map[string]string{
		"consumers: [{username: tenant, desc: write $n, labels: {muster/owner: team}}]": "",
		"consumers: [{username: tenant}]":                                               "consumer/tenant was created by bob",
		"routes: [{id: cart, name: cart, service_id: shop, uri: /fix}]":                 "route/cart was changed by bob",
	} {
		g := startSharedGroup(t)
		g.muster("group", "update", "default", "--history-limit", "100")
		g.muster("apply", "new.yaml", "-g", "default")
		// Only the retry, which no longer expects the group's revision, meets the write.
		other, write := g.bobWrites("consumers: [{username: other, desc: write $n, labels: {muster/owner: team}}]"), g.bobWrites(text)
		g.server.setBeforeWrite(func(req expectingRequest) {
			other(req)
			if req.GetExpectedObjects() != nil {
				write(req)
			}
		})
		code, _, said := run(t, g.dir, g.vars, "rollback", "--to", "r1", "--yes", "--with-credentials", "-g", "default")
		if restored := strings.Contains(g.muster("dump", "-g", "default"), "/old"); (code == 0) != (conflict == "") || restored != (code == 0) || !strings.Contains(said, conflict) {
			t.Errorf("beside %s: exit code %d, restored: %v\n%s", text, code, restored, said)
		}
	}
}

func TestRelease_UndoesWithoutTheHistory(t *testing.T) {
	t.Parallel()
	const (
		before = "routes: [{id: changed, uri: /old, upstream: {nodes: []}}, {id: deleted, uri: /deleted, upstream: {nodes: []}}]\n"
		after  = "routes: [{id: changed, uri: /new, upstream: {nodes: []}}, {id: created, uri: /created, upstream: {nodes: []}}]\n"
		secret = "upstreams: [{id: u, nodes: [], checks: {active: {req_headers: ['Authorization: secret']}}}]\n"
	)
	for name, c := range map[string]struct{ before, meanwhile, results string }{
		"other objects change": {before: before, results: "a:undone b:reverted"},
		"its object changes":   {before: before, meanwhile: "routes: [{id: changed, uri: /fix, upstream: {nodes: []}}]", results: "a:failed b:reverted"},
		"it deletes a secret":  {before: before + secret, results: "a:failed b:reverted"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRegions(t, "a", "b")
			r.write("shop.yaml", c.before)
			r.muster("apply", "shop.yaml", "--groups", "a,b", "--owner", "shop")
			objects := func() string {
				_, dump, _ := strings.Cut(r.muster("dump", "-g", "a", "--owner", "shop"), "\n") // the first line has the revision
				return dump
			}
			want := objects()
			r.muster("group", "update", "a", "--history-limit", "1")
			r.muster("group", "update", "b", "--rollout", "100%:approve")
			r.write("shop.yaml", after)
			said, end := r.start("sync shop.yaml --owner shop --undo --yes")
			r.awaitApproval(said, "b")
			r.muster("apply", "b.yaml", "-g", "a")
			if c.meanwhile != "" {
				r.write("fix.yaml", c.meanwhile)
				r.muster("apply", "fix.yaml", "-g", "a", "--owner", "shop")
			}
			if strings.HasPrefix(c.results, "a:failed") {
				want = objects()
			}
			r.muster("apply", "a.yaml", "-g", "a")
			r.muster("rollout", "abort", "-g", "b")
			end(cmdline.ExitReverted, c.results)
			if got := objects(); got != want {
				t.Errorf("group a has\n%s\nwant\n%s", got, want)
			}
		})
	}
}

func TestPromote_AnOwnerLeavesATenantsRolloutRunning(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "tenant")
	r.muster("group", "create", "staging")
	r.write("policy.yaml", "global_rules: {request-id: {}}\n")
	r.muster("apply", "policy.yaml", "-g", "staging", "--owner", "platform")
	r.muster("apply", "b.yaml", "-g", "tenant", "--rollout", "100%:approve")
	r.expect("promote --from staging --owner platform --delete --yes --urgent", 0, "tenant:done")
	r.expect("rollout status", 0, "tenant:running")
}
