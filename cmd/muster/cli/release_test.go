package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/testwait"
)

// regions is a cluster whose groups have the label env=prod, and one gateway each.
type regions struct {
	*testCluster
	stopGateway map[string]func() int
}

func startRegions(t *testing.T, ids ...string) regions {
	t.Helper()
	r := regions{startCluster(t, 1), map[string]func() int{}}
	for _, version := range []string{"a", "b"} {
		r.write(version+".yaml", fmt.Sprintf("routes: [{id: shop, uris: [/], plugins: {mocking: {response_example: %s}}}]\n", version))
	}
	var xds string
	for _, m := range r.members {
		xds = m.said.await(t, `xDS on (\S+)\. `)[1]
	}
	for _, id := range ids {
		r.muster("group", "create", id, "--label", "env=prod")
		_, _, r.stopGateway[id] = background(t, r.dir, nil, "gateway", "--group", id, "--node-id", id, "--data-dir", id, "--servers", xds, "--insecure", "--http-addr", "127.0.0.1:0", "--https-addr", "", "--ops-addr", "")
	}
	r.muster("apply", "a.yaml", "-A", "--rollout", "none")
	r.muster("wait", "-A", "--timeout", "2m")
	return r
}

// start runs a command on all regions in the background. end waits for it, and compares its exit code and its results.
func (r regions) start(command string) (said *lines, end func(code int, results string) []groupRow) {
	out, said, stop := background(r.t, r.dir, r.vars, strings.Fields(command+" --groups env=prod -o json")...)
	return said, func(code int, results string) (rows []groupRow) {
		r.t.Helper()
		if code != cmdline.ExitInterrupted {
			out.await(r.t, `(?m)^\]$`)
		}
		if code != cmdline.ExitInterrupted && code > cmdline.ExitDifferent {
			said.await(r.t, `(?m)^Error: `)
		}
		gotCode, err := stop(), json.Unmarshal([]byte(out.String()), &rows)
		got := strings.Join(each(rows, func(row groupRow) string { return row.Group + ":" + row.Result }), " ")
		if err != nil || gotCode != code || got != results {
			r.t.Fatalf("%s: exit code %d with %q, %v; want %d with %q\n%s", command, gotCode, got, err, code, results, said)
		}
		return rows
	}
}

func (r regions) expect(command string, code int, results string) []groupRow {
	r.t.Helper()
	_, end := r.start(command)
	return end(code, results)
}

// awaitApproval returns the arguments of the command that a release has printed for a group.
func (r regions) awaitApproval(said *lines, group string) []string {
	r.t.Helper()
	return strings.Fields(said.await(r.t, group+`: To continue: muster (rollout approve .*)\n`)[1])
}

func TestRelease_AFailureAbortsItsWaveAndUndoesTheOthers(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "a", "b", "c", "d")
	r.write("ann.yaml", withACredential)
	r.muster("apply", "ann.yaml", "-g", "a")
	said, end := r.start("apply b.yaml --rollout 100%:approve --waves 1,2 --undo")
	r.muster(r.awaitApproval(said, "a")...)
	r.awaitApproval(said, "b")
	r.awaitApproval(said, "c")
	r.muster("delete", "consumer/ann", "-g", "a", "--yes")
	r.muster("rollout", "abort", "-g", "b")
	end(cmdline.ExitReverted, "a:undone b:reverted c:aborted d:skipped")
	said.await(t, `a: To undo: muster revert r3 -g a\n`)

	r.muster("diff", "a.yaml", "-A")
	r.fails(cmdline.ExitNotFound, "get", "consumer/ann", "-A")
}

func TestRelease_ARepeatedCommandFinishesTheJob(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "b", "c")
	r.muster("group", "create", "a-offline", "--label", "env=prod")
	r.muster("apply", "a.yaml", "-g", "a-offline")
	const command = "sync b.yaml --rollout 100%:approve"
	said, end := r.start(command)
	r.awaitApproval(said, "b")
	end(cmdline.ExitInterrupted, "a-offline:skipped b:interrupted c:skipped")

	if _, out, _ := run(t, r.dir, r.vars, "get", "route/shop", "--groups", "b,c"); !strings.Contains(out, " A        staged ") || !strings.Contains(out, " B        stored ") {
		t.Errorf("get:\n%s", out)
	}
	r.expect("diff b.yaml", cmdline.ExitDifferent, "a-offline:differs b:staged c:differs")
	if rows := r.expect("rollout status", 0, "a-offline:none b:running c:none"); rows[1].Try != "muster rollout approve 2 -g b --step 1" {
		t.Errorf("rollout status: %+v", rows[1])
	}

	said, end = r.start(command)
	approve := r.awaitApproval(said, "b")
	if strings.Contains(said.String(), "Wave 2") {
		t.Fatalf("an equal group with a running rollout counts as done:\n%s", said)
	}
	r.muster("group", "create", "new", "--label", "env=prod")
	r.muster(approve...)
	r.muster(r.awaitApproval(said, "c")...)
	rows := end(cmdline.ExitConflict, "a-offline:refused b:done c:done new:refused")
	if detail := rows[0].Detail; !strings.Contains(detail, "no connected data plane") || strings.Contains(detail, "--now") {
		t.Errorf("the offline group: %s", detail)
	}
	r.expect("sync b.yaml", 0, "a-offline:stored b:unchanged c:unchanged new:stored")
}

func TestRelease_NoTenantBlocksAPolicy(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "approves", "busy", "slow", "willing")
	r.muster("group", "update", "approves", "--rollout", "100%:approve")
	r.muster("group", "update", "busy", "--rollout", "100%:approve")
	r.muster("group", "update", "slow", "--rollout", "100%:10h")
	r.muster("apply", "b.yaml", "-g", "busy")
	r.muster("rollout", "pause", "-g", "busy")
	r.write("policy.yaml", "global_rules: {request-id: {}}\n")
	r.expect("apply policy.yaml", cmdline.ExitConflict, "approves:skipped busy:waiting slow:skipped willing:skipped")
	rows := r.expect("apply policy.yaml --keep-going --wait", cmdline.ExitTimeout, "approves:waiting busy:waiting slow:waiting willing:done")
	if rows[0].Try != "muster rollout approve 2 -g approves --step 1" {
		t.Errorf("the group that needs an approval: %+v", rows[0])
	}

	// An urgent write leaves the rollouts running, and does not take a staged object for a served one.
	r.write("ban.yaml", "global_rules: {ip-restriction: {blacklist: [192.0.2.1]}}\n")
	r.expect("apply ban.yaml --urgent", 0, "approves:done busy:done slow:done willing:done")
	r.expect("rollout status", 0, "approves:running busy:paused slow:running willing:none")
	r.expect("apply policy.yaml --urgent", cmdline.ExitTimeout, "approves:waiting busy:done slow:waiting willing:unchanged")
}

func TestRelease_ABanEndsOnlyARolloutThatStagesIt(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "holds", "other")
	r.muster("apply", "b.yaml", "-g", "other", "--rollout", "100%:approve")
	for _, addresses := range [][2]string{{"1", "2"}, {"3", "3"}} { // staged, then urgent
		const policy = "global_rules: {request-id: {header_name: x-%[1]s}, ip-restriction: {blacklist: [192.0.2.%[2]s]}}\n"
		r.write("policy.yaml", fmt.Sprintf(policy, addresses[0], addresses[0]))
		r.muster("sync", "policy.yaml", "--owner", "platform", "-g", "holds", "--rollout", "100%:approve")
		r.write("policy.yaml", fmt.Sprintf(policy, addresses[0], addresses[1]))
		r.expect("sync policy.yaml --owner platform --urgent", 0, "holds:done other:done")
		r.expect("diff policy.yaml --owner platform", 0, "holds:equal other:equal")
	}
	if _, out, _ := run(t, r.dir, r.vars, "rollout", "status", "-g", "other"); !strings.Contains(out, "running") {
		t.Errorf("the other group's rollout:\n%s", out)
	}
	r.muster("group", "update", "holds", "--rollout", "100%:approve")
	if rows := r.expect("diff b.yaml", cmdline.ExitDifferent, "holds:differs other:staged"); rows[0].Rollout != 0 {
		t.Errorf("a diff names a rollout that has not begun: %+v", rows[0])
	}
}

func TestRelease_StopsAtAGroupThatHasLostItsDataPlanes(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "a", "b", "c")
	said, end := r.start("apply b.yaml --rollout 100%:approve")
	approve := r.awaitApproval(said, "a")
	r.muster("apply", "b.yaml", "-g", "b")
	r.stopGateway["b"]()
	testwait.Until(t, "the gateway is offline", func() bool {
		_, out, _ := run(t, r.dir, r.vars, "dp", "status", "-g", "b")
		return !strings.Contains(out, "SYNCED")
	})
	r.muster(approve...)
	end(cmdline.ExitTimeout, "a:done b:failed c:skipped")
	if rows := r.expect("apply a.yaml --urgent", 0, "a:done b:stored c:unchanged"); !strings.Contains(rows[1].Detail, "1 known data plane is offline") {
		t.Errorf("the offline group: %s", rows[1].Detail)
	}
}

func TestSync_TeamsDoNotFailForEachOther(t *testing.T) {
	t.Parallel()
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir, vars := t.TempDir(), map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	run(t, dir, vars, "group", "create", "default")
	const teams = 16
	for _, version := range []string{"old", "new"} { // the second round also deletes
		var syncs sync.WaitGroup
		for team := range teams {
			file := fmt.Sprint(team, ".yaml")
			if err := os.WriteFile(filepath.Join(dir, file), fmt.Appendf(nil, "consumers: [{username: %s%d}]\n", version, team), 0o600); err != nil {
				t.Fatal(err)
			}
			syncs.Go(func() {
				if code, _, said := run(t, dir, vars, "sync", file, "--yes", "--selector", fmt.Sprint("team=", team)); code != 0 {
					t.Errorf("team %d: exit code %d\n%s", team, code, said)
				}
			})
		}
		syncs.Wait()
		if _, out, _ := run(t, dir, vars, "get"); strings.Count(out, "consumer/"+version) != teams || strings.Count(out, "consumer/") != teams {
			t.Fatalf("after the syncs:\n%s", out)
		}
	}
}

// The time of a ban in many groups depends on the calls for each.
func TestRelease_ABanTakesOneCallForEachGroup(t *testing.T) {
	t.Parallel()
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir, vars := t.TempDir(), map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	const groups = 3
	for i := range groups {
		run(t, dir, vars, "group", "create", fmt.Sprint("g", i))
	}
	run(t, dir, vars, "group", "create", "tenants", "--label", "env=tenant", "--template", "other")
	for _, address := range []string{"192.0.2.1", "192.0.2.2"} {
		if err := os.WriteFile(filepath.Join(dir, "ban.yaml"), []byte("global_rules: {ip-restriction: {blacklist: ["+address+"]}}\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		before := srv.groupCalls.Load()
		code, out, said := run(t, dir, vars, "apply", "ban.yaml", "--owner", "platform", "-A", "--urgent")
		if calls := srv.groupCalls.Load() - before; code != 0 || strings.Count(out, " stored ") != groups || calls != groups {
			t.Errorf("exit code %d after %d calls\n%s%s", code, calls, out, said)
		}
	}
}
