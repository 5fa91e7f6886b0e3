package cli

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func TestRollout_CommandsSayWhatTheyDo(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	says := func(code int, command, want string) {
		t.Helper()
		if got, out, said := run(t, s.dir, s.vars, strings.Fields(command)...); got != code || !strings.Contains(out+said, want) {
			t.Errorf("muster %s: exit code %d, want %d and %q in\n%s%s", command, got, code, want, out, said)
		}
	}
	// Names and notes are left out when the server is slow.
	mentions := func(command, want string) {
		t.Helper()
		s.eventually("muster "+command+" prints "+want, func() bool {
			_, out, said := run(t, s.dir, s.vars, strings.Fields(command)...)
			return strings.Contains(out+said, want)
		})
	}
	says(cmdline.ExitConflict, "rollout pause", "no running rollout")
	s.muster("group", "update", "default", "--rollout", "site=0:approve,site=1:approve")
	says(0, "apply b.yaml --dry-run", "would start a rollout")
	says(0, "apply b.yaml", "rollout 2 started")
	mentions("rollout status", "route/shop")
	mentions("dp status", "goes only to gw-0")
	says(0, "dp show gw-1", "site=1")
	mentions("wait", "goes only to gw-0")
	mentions("doctor", "no rollout is overdue")
	s.fails(cmdline.ExitConflict, "apply", "c.yaml", "--rollout", "none")
	mentions("apply c.yaml --rollout none", "route/shop is staged in rollout 2")
	says(cmdline.ExitConflict, "rollout approve --step 2", "is at step 1")
	s.muster("group", "create", "production")
	says(cmdline.ExitConflict, "promote --from default --to production --yes", "is in rollout 2, which may still be reverted")

	// A repeated command changes nothing, but waits for the rollout of the first. An unrelated one does not.
	s.write("ann.yaml", withACredential)
	says(0, "apply ann.yaml --wait", "4 data planes acknowledged")
	_, repeated, _ := background(t, s.dir, s.vars, "apply", "b.yaml", "--wait")
	repeated.await(t, `Step 1 of 2, 1 data plane: waiting for approval`)
	says(0, "rollout approve", "step 1 of rollout 2 approved")
	s.serves("bbaa")
	says(0, "rollout approve --step 2", "step 2 of rollout 2 approved")
	repeated.await(t, `Rollout 2 finished: step 2 was approved`)

	// The files equal the candidate, so --now must keep both its change and its deletion.
	s.write("extra.yaml", "routes: [{name: extra, uris: [/extra], plugins: {mocking: {response_example: x}}}]\n")
	s.muster("apply", "extra.yaml", "--rollout", "none")
	says(cmdline.ExitInvalid, "sync c.yaml --rollout site=3:1h", "site=3:1h")
	says(cmdline.ExitInvalid, "delete route/extra --now", "--now --yes")
	says(0, "sync c.yaml --yes", "started")
	says(0, "sync c.yaml --yes --now --wait", "has ended")
	s.serves("cccc")
	s.fails(cmdline.ExitNotFound, "get", "route/extra")

	// A transition between the comparison and the commit, here during the confirmation, does not fail --now.
	s.muster("apply", "extra.yaml", "--rollout", "none")
	s.muster("apply", "a.yaml")
	out := newLines()
	env := testEnv(s.dir, s.vars, out, out)
	env.StdinTTY, env.Stdin = true, readerFunc(func(p []byte) (int, error) {
		s.muster("rollout", "pause")
		return copy(p, "default\n"), nil
	})
	if code := Run(t.Context(), []string{"sync", "b.yaml", "--now"}, env); code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	s.serves("bbbb")

	// The preview and the transaction have the same warning.
	s.muster("apply", "ann.yaml")
	if code, _, said := run(t, s.dir, s.vars, "delete", "consumer/ann", "--rollout", "site=0:approve", "--yes"); code != 0 || strings.Count(said, "never staged") != 1 {
		t.Errorf("exit code %d, want one warning in\n%s", code, said)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
