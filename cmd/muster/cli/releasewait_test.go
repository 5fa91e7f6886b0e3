package cli

import (
	"maps"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func wantDetail(t *testing.T, row groupRow, text string, want bool) {
	t.Helper()
	if strings.Contains(row.Detail, text) != want {
		t.Errorf("group %s: %q; should it have %q: %v", row.Group, row.Detail, text, want)
	}
}

// follow runs a command as a message has printed it.
func (c *testCluster) follow(command string) string {
	c.t.Helper()
	return c.muster(strings.Fields(strings.TrimPrefix(command, "muster "))...)
}

func TestRelease_ARowSaysIfNoTrafficWasChecked(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "approves", "idle", "planless")
	for command, want := range map[string]bool{"--waves 1": true, "--undo": true, "": false} {
		r.write("c.yaml", "global_rules: {request-id: {header_name: x"+strings.ReplaceAll(command, " ", "")+"}}\n")
		wantDetail(t, r.expect("apply c.yaml "+command, 0, "approves:done idle:done planless:done")[2], "no traffic was checked: the group has no plan", want)
	}

	r.muster("group", "update", "approves", "--rollout", "100%:approve")
	r.muster("group", "update", "idle", "--rollout", "100%:1s")
	r.write("policy.yaml", "global_rules: {response-rewrite: {headers: {set: {x-policy: a}}}}\n")
	rows := r.expect("sync policy.yaml --owner platform --keep-going --pass-idle", cmdline.ExitTimeout, "approves:waiting idle:done planless:done")
	wantDetail(t, rows[0], "needs an approval", true)
	wantDetail(t, rows[1], "no traffic was checked: there was too little", true)
	wantDetail(t, rows[2], "no traffic was checked: the group has no plan", true)
}

func TestRelease_WarnsBeforeTheFirstWriteToAGroupWithoutAPlan(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "planless", "planned")
	r.muster("group", "update", "planned", "--rollout", "100%:approve")
	said, end := r.start("apply b.yaml --undo")
	plan := said.await(t, `(?s)no rollout plan checks the traffic in planless: .*such as --rollout (\S+)\.\n.*Wave 1 of`)[1]
	r.muster(r.awaitApproval(said, "planned")...)
	end(0, "planless:done planned:done")

	said, end = r.start("apply a.yaml --undo --rollout " + plan)
	said.await(t, `planless: Step 1 of 1`)
	end(cmdline.ExitInterrupted, "planless:interrupted planned:skipped")
	if strings.Contains(said.String(), "no rollout plan") {
		t.Errorf("with the suggested plan:\n%s", said)
	}
}

func TestRollout_AnOwnersCommandSaysHowToFinishWhatItLeaves(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "default", "shop")
	r.muster("apply", "b.yaml", "-g", "default", "--rollout", "100%:approve") // it gets the same id as that of shop
	r.muster("group", "update", "shop", "--rollout", "100%:approve")
	r.write("policy.yaml", "global_rules: {request-id: {}}\n")
	hint := regexp.MustCompile(`editors are blocked .* To see what finishes it: (.*)\n`)
	command := strings.Fields("apply policy.yaml --owner platform -g shop")
	if _, _, said := run(t, r.dir, r.vars, command...); !hint.MatchString(said) {
		t.Errorf("without --wait:\n%s", said)
	}
	_, said, interrupt := background(t, r.dir, r.vars, append(command, "--wait")...)
	said.await(t, `waiting for approval`)
	interrupt()

	status := r.follow(said.await(t, hint.String())[1])
	r.follow(regexp.MustCompile(`needs +(.*)\n`).FindStringSubmatch(status)[1])
	r.muster("rollout", "status", "--watch", "-g", "shop")
	r.expect("rollout status", 0, "default:running shop:finished")
}

func TestRelease_AnOwnersWaitingRolloutIsExplainedToBothSides(t *testing.T) {
	t.Parallel()
	r := startRegions(t, "shop")
	r.muster("group", "update", "shop", "--rollout", "100%:approve")
	tenant := maps.Clone(r.vars)
	tenant["MUSTER_API_KEY"] = strings.TrimSpace(r.muster("api-key", "create", "tenant", "--role", "editor", "--group", "shop"))
	r.write("policy.yaml", "global_rules: {request-id: {}}\n")
	row := r.expect("sync policy.yaml --owner platform --keep-going", cmdline.ExitTimeout, "shop:waiting")[0]
	wantDetail(t, row, "the group's editors are blocked", true)
	r.muster("rollout", "pause", "-g", "shop")
	r.follow(r.expect("sync policy.yaml --owner platform --keep-going", cmdline.ExitTimeout, "shop:waiting")[0].Try)

	code, _, said := run(t, r.dir, tenant, "apply", "b.yaml", "-g", "shop")
	if code != cmdline.ExitConflict || !strings.Contains(said, `of owner "platform"`) || strings.Contains(said, "abort") || strings.Contains(said, "--now") {
		t.Errorf("the tenant's write: exit code %d\n%s", code, said)
	}
	r.eventually("doctor names the owner", func() bool {
		_, out, _ := run(t, r.dir, tenant, "doctor")
		return strings.Contains(out, `of owner "platform" waits for approval`) && strings.Contains(out, "muster rollout status -g shop")
	})
	if _, out, _ := run(t, r.dir, tenant, "rollout", "status", "-g", "shop"); !strings.Contains(out, "platform, whose grant an approval needs") {
		t.Errorf("the status:\n%s", out)
	}

	// The tenant and the owner each follow their hints, and the policy stays.
	r.write("urgent.yaml", "routes: [{id: urgent, uris: [/urgent], plugins: {mocking: {response_example: a}}}]\n")
	if code, _, said := run(t, r.dir, tenant, "apply", "urgent.yaml", "-g", "shop", "--rollout", "none"); code != 0 {
		t.Errorf("with --rollout none: exit code %d\n%s", code, said)
	}
	_, waiting, _ := background(t, r.dir, tenant, "apply", "b.yaml", "-g", "shop", "--wait")
	waiting.await(t, `Waiting for rollout \d+ to end`)
	r.follow(row.Try)
	waiting.await(t, `Step 1 of 1, 1 data plane: waiting for approval`)
	r.expect("diff policy.yaml --owner platform", 0, "shop:equal")
}

func TestRelease_AdvisesAnAbortIfTheCohortLooksWorse(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.write("ban.yaml", "global_rules: {ip-restriction: {blacklist: [127.0.0.0/8]}}\n")
	_, said, _ := background(t, s.dir, s.vars, "apply", "ban.yaml", "-A", "--rollout", "site=0:approve")
	s.eventually("the command advises an abort", func() bool {
		for _, addr := range s.gateways {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr, nil)
			req.Close = true
			if resp, err := http.DefaultClient.Do(req); err == nil {
				_ = resp.Body.Close()
			}
		}
		return strings.Contains(said.String(), "The cohort looks worse")
	})
	if out := s.muster("rollout", "status"); strings.Contains(out, "rollout approve") || !strings.Contains(out, "muster rollout abort 2") {
		t.Errorf("the status:\n%s", out)
	}
	s.follow(said.await(t, `Unless that is intended: (.*)\n`)[1])
	s.serves("aaaa")
}
