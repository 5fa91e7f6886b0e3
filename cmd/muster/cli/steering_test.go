package cli

import (
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestRollout_IsSteeredByIDAndAbortedByItsAuthor(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 3)
	as := func(name string) map[string]string {
		vars := maps.Clone(s.vars)
		vars["MUSTER_API_KEY"] = strings.TrimSpace(s.muster("api-key", "create", name, "--role", "viewer", "--group", "default", "--allow", "write:route"))
		return vars
	}
	author, other := as("ci"), as("other")
	says := func(vars map[string]string, code int, command, want string) {
		t.Helper()
		if got, out, said := run(t, s.dir, vars, strings.Fields(command)...); got != code || !strings.Contains(out+said, want) {
			t.Fatalf("muster %s: exit code %d, want %d and %q in\n%s%s", command, got, code, want, out, said)
		}
	}
	says(author, 0, "apply b.yaml --rollout site=0:approve", "rollout 2 started")
	says(other, cmdline.ExitDenied, "rollout abort", "requires role editor")
	for _, command := range []string{"rollout approve", "rollout pause", "apply c.yaml --now", "rollback --to r1 --yes"} {
		says(author, cmdline.ExitDenied, command, "requires role editor")
	}
	says(author, 0, "rollout abort -m mistake", "rollout 2 aborted")
	s.shows("audit --author ci --action change-rollout --result ok", "abort: mistake")
	s.shows("audit --author other --action change-rollout --result refused", "may not")

	says(other, 0, "apply c.yaml --rollout site=0:approve", "rollout 4 started")
	for _, action := range []string{"approve", "pause", "resume", "abort"} {
		says(s.vars, cmdline.ExitConflict, "rollout "+action+" 2", "rollout 2 has ended, so nothing was changed: aborted in r3: mistake")
	}
	says(author, cmdline.ExitDenied, "rollout abort 4", "requires role editor")
	says(s.vars, cmdline.ExitNotFound, "rollout abort 3", "has no rollout 3")
	says(s.vars, cmdline.ExitInvalid, "rollout abort last", "not the id of a rollout")
	says(s.vars, 0, "rollout approve 4", "step 1 of rollout 4 approved")
	s.serves("cccc")

	// The JSON API has the same rule.
	s.shows("rollout status", "finished")
	says(author, 0, "apply b.yaml --rollout site=0:approve", "started")
	for _, c := range []struct {
		vars map[string]string
		want int
	}{{other, http.StatusForbidden}, {author, http.StatusOK}, {author, http.StatusConflict}} {
		addr, _, _ := strings.Cut(s.vars["MUSTER_ADDR"], ",")
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/v1/groups/default/rollout", strings.NewReader(`{"action": "ROLLOUT_ACTION_ABORT"}`))
		req.Close, req.Header = true, http.Header{"X-Api-Key": {c.vars["MUSTER_API_KEY"]}, "Content-Type": {"application/json"}}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("got %s, want %d", resp.Status, c.want)
		}
	}

	// A promotion's deletions are staged too.
	s.muster("group", "create", "staging")
	s.write("next.yaml", "routes: [{name: next, uris: [/], plugins: {mocking: {response_example: d}}}]\n")
	s.muster("apply", "next.yaml", "-g", "staging")
	says(s.vars, 0, "promote --from staging --to default --delete --rollout site=1:approve --yes", "route/shop deleted")
	s.serves("cdcc")
	s.muster("rollout", "abort")
	s.serves("cccc")

	says(s.vars, 0, "group update default --rollout site=1:1m", "the plan does not stage writes through the APISIX")
	if _, _, said := run(t, s.dir, s.vars, "group", "update", "default", "--rollout", "site=1:1m,site=9:1m"); strings.Contains(said, "site=1") || !strings.Contains(said, "no connected data plane with site=9") {
		t.Errorf("want a warning of site=9 only:\n%s", said)
	}
}

func TestRollout_StatusSaysWhyAndHowLongItWaits(t *testing.T) {
	now := time.Unix(1e9, 0)
	deadline := timestamppb.New(now.Add(3 * time.Hour))
	for _, c := range []struct {
		rollout  *musterv1.Rollout
		progress *musterv1.RolloutProgress
		want     string
	}{
		{&musterv1.Rollout{}, nil, ""},
		{&musterv1.Rollout{Id: 7, Held: "a guard was removed"}, nil, "held a guard was removed needs muster rollout approve 7 -g edge --step 1"},
		{&musterv1.Rollout{Id: 7}, &musterv1.RolloutProgress{WaitsForApproval: true}, "needs muster rollout approve 7 -g edge --step 1"},
		{&musterv1.Rollout{Id: 7}, &musterv1.RolloutProgress{WaitsForApproval: true, LooksWorse: true}, "needs muster rollout abort 7 -g edge"},
		{&musterv1.Rollout{Held: "a guard was removed", Approved: true, Deadline: deadline}, nil, "deadline reverts in 3h unless the step passes"},
		{&musterv1.Rollout{Held: "a guard was removed", Deadline: deadline, EndedRevision: 9}, nil, ""},
	} {
		table, out := &cmdline.Table{}, &strings.Builder{}
		fillWait(table, "edge", c.rollout, c.progress, now, nil)
		if err := table.Flush(out); err != nil || strings.Join(strings.Fields(out.String()), " ") != c.want {
			t.Errorf("%v: got %q, %v; want %q", c.rollout, out, err, c.want)
		}
	}
}

func TestRollout_HistoryShowsHoldsAndReplacements(t *testing.T) {
	start := func(id, replaced uint64) *musterv1.Revision {
		return &musterv1.Revision{Rollout: &musterv1.RolloutEvent{
			Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Rollout: &musterv1.Rollout{Id: id}, Replaced: &musterv1.Rollout{Id: replaced},
		}}
	}
	hold := &musterv1.RolloutEvent{Action: musterv1.RolloutAction_ROLLOUT_ACTION_HOLD, Rollout: &musterv1.Rollout{Id: 5}}
	for want, e := range map[string]*musterv1.RolloutEvent{"rollout 5, step 1: held for approval": hold, "rollout 5, step 1: start, replaces rollout 2": start(5, 2).GetRollout()} {
		if got := rolloutEvent(e); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if replaces, by := replacementsIn([]*musterv1.Revision{start(8, 5), {Rollout: hold}, {}, start(5, 2)}, 5); replaces != 2 || by != 8 {
		t.Errorf("rollout 5 replaces %d and was replaced by %d", replaces, by)
	}
}

func TestShareOf_VolumeIsOfTheExpectedRequests(t *testing.T) {
	for want, got := range map[string]string{
		"100.0% of 150 missing": shareOf("volume", 1, 150), "no requests": shareOf("volume", 0, 0), "50.0% of 200": shareOf("refused", 0.5, 200),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
