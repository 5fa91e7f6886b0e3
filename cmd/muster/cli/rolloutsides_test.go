package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const oneCanary = " --rollout site=0:approve"

// says runs a command, and checks its exit code and a part of its output.
func (s *staged) says(code int, command, want string) {
	s.t.Helper()
	if got, out, said := run(s.t, s.dir, s.vars, strings.Fields(command)...); got != code || !strings.Contains(out+said, want) {
		s.t.Errorf("muster %s: exit code %d, want %d and %q in\n%s%s", command, got, code, want, out, said)
	}
}

func TestRollout_ARollbackToTheContentOfTheCandidateReachesAll(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.muster("apply", "b.yaml")
	s.says(0, "apply a.yaml"+oneCanary, "rollout 3 started")
	s.says(0, "rollback --to r1 --yes --wait", "r4")
	s.says(0, "rollout status", "3, aborted")
	s.says(0, "diff -f a.yaml", "")
}

func TestRollout_NowDeletesWhatOnlyTheStableSideHas(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.write("teams.yaml", `routes:
  - {name: ours, uris: [/ours], labels: {team: a}, plugins: {mocking: {response_example: x}}}
  - {name: theirs, uris: [/theirs], labels: {team: b}, plugins: {mocking: {response_example: x}}}
`)
	s.write("none.yaml", "routes: []\n")
	for _, command := range []string{"delete route/ours --now", "sync none.yaml --selector team=a --now"} {
		s.muster("apply", "teams.yaml", "--now")
		s.says(0, "delete route/ours route/theirs --yes"+oneCanary, "started")
		s.says(cmdline.ExitInvalid, command, "delete 1 resource")
		s.says(0, command+" --yes", "route/ours deleted")
		s.says(cmdline.ExitNotFound, "get route/ours", "")
		s.says(0, "get route/theirs", "")
	}
}

func TestRollout_StatusAndAuditTellOfEarlierOnes(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.says(0, "apply b.yaml"+oneCanary, "rollout 2 started")
	s.says(0, "apply b.yaml --now --dry-run", "route/shop updated")
	s.muster("apply", "b.yaml", "--now", "-m", "cannot wait")
	s.says(0, "apply c.yaml"+oneCanary, "rollout 4 started")
	s.says(0, "rollout status 2", "r3: cannot wait")
	s.says(cmdline.ExitReverted, "rollout status 2 --watch", "muster rollout status 2 -g default")
	s.says(cmdline.ExitNotFound, "rollout status 3", "has no rollout 3")
	s.says(cmdline.ExitInvalid, "rollout status 0", "is not the id of a rollout")
	s.muster("rollback", "--to", "r1", "--yes")
	if !t.Failed() {
		s.shows("audit", "started rollout 2 with the plan site=0:approve", "aborted rollout 2: cannot wait; updated route/", "aborted rollout 4")
	}
}

func TestRollout_ARepeatedCommandKnowsThatItsChangeIsStaged(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.write("b.yaml", "routes: [{id: b, uris: [/b], plugins: {mocking: {response_example: b}}}]\n")
	s.says(0, "apply b.yaml"+oneCanary, "rollout 2 started")
	s.says(0, "apply b.yaml --rollout none", "Rollout 2 is not finished")

	// The rollout ends between the repeated transaction and its wait.
	s.muster("rollout", "abort")
	output := newLines()
	c, err := connect(testEnv(s.dir, s.vars, output, output).newApp())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	repeated := &musterv1.CommitResponse{Revision: 2, Changes: []*musterv1.ResourceChange{
		{Key: resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: "b"}.Proto(), Result: musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED},
	}}
	err = (&writeFlags{wait: true, timeout: time.Minute}).waitFor(t.Context(), c, repeated)
	if err == nil || !strings.Contains(err.Error(), "rollout 2 was aborted") {
		t.Errorf("got %v after %s", err, output)
	}
}

// A watch retries after any error, and with --wait a revert is one.
func TestRollout_AWatchDoesNotRetryARevertedOne(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.says(0, "apply b.yaml"+oneCanary, "rollout 2 started") // by the watch before a restart
	_, said, _ := background(t, s.dir, s.vars, strings.Fields("sync b.yaml --watch --wait"+oneCanary)...)
	said.await(t, `waiting for approval`)
	s.muster("rollout", "abort")
	if got := said.await(t, `(?s)Not syncing again|was aborted.*Step 1`)[0]; got != "Not syncing again" {
		t.Fatalf("it started another rollout: %s", said)
	}
	s.write("b.yaml", "routes: [{name: shop, uris: [/], plugins: {mocking: {response_example: fixed}}}]\n")
	s.serves("fixedaaa")
}
