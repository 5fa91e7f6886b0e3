package cli

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/test/e2e/ports"
)

// staged is a cluster whose group "default" has four gateways, one for each site from 0 to 3.
type staged struct {
	*testCluster
	gateways []string // their addresses
}

func startStaged(t *testing.T, servers int, flags ...string) *staged {
	t.Helper()
	s := &staged{testCluster: startCluster(t, servers, flags...)}
	s.muster("group", "create", "default")
	for _, version := range []string{"a", "b", "c"} {
		s.write(version+".yaml", fmt.Sprintf("routes: [{name: shop, uris: [/], plugins: {mocking: {response_example: %s}}}]\n", version))
	}
	s.muster("apply", "a.yaml")
	var xds []string
	for _, m := range s.members {
		xds = append(xds, m.said.await(t, `xDS on (\S+)\. `)[1])
	}
	for i := range 4 {
		id, addr := fmt.Sprint("gw-", i), ports.Addr(t)
		background(t, s.dir, nil, "gateway", "--node-id", id, "--data-dir", id, "--servers", strings.Join(xds, ","), "--insecure",
			"--http-addr", addr, "--https-addr", "", "--ops-addr", "", "--label", fmt.Sprint("site=", i))
		s.gateways = append(s.gateways, addr)
	}
	s.serves("aaaa")
	s.muster("wait", "--min-data-planes", "4")
	return s
}

// serves waits until the gateways respond with these versions.
func (s *staged) serves(want string) {
	s.t.Helper()
	s.eventually("the gateways serve "+want, func() bool {
		got := ""
		for _, addr := range s.gateways {
			req, _ := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+addr, nil)
			req.Close = true
			if resp, err := http.DefaultClient.Do(req); err == nil {
				body, _ := io.ReadAll(resp.Body)
				_ = resp.Body.Close()
				got += string(body)
			}
		}
		return got == want
	})
}

// shows waits until a command prints all of some texts.
func (s *staged) shows(command string, texts ...string) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("muster %s prints %q", command, texts), func() bool {
		_, out, _ := run(s.t, s.dir, s.vars, strings.Fields(command)...)
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
	})
}

func TestRollout_StepsSurviveAFailoverAndDelayNothingUrgent(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 3)
	s.write("ann.yaml", withACredential)
	s.muster("apply", "ann.yaml")
	if said := s.fails(cmdline.ExitConflict, "apply", "b.yaml", "--rollout", "site=9:1m"); !strings.Contains(said, "no connected data plane with site=9") {
		t.Errorf("a selector that matches nobody: %s", said)
	}
	s.muster("apply", "b.yaml", "--rollout", "site=1:approve,site=3:approve,100%")
	s.serves("abaa")
	s.shows("rollout status", "waiting for approval", "1 of 1 have acknowledged: gw-1", "too little traffic")
	if said := s.fails(cmdline.ExitConflict, "apply", "c.yaml"); !strings.Contains(said, "is staged in rollout") {
		t.Errorf("a write to a staged object: %s", said)
	}
	s.muster("delete", "consumer/ann", "--yes")

	s.muster("cluster", "transfer-leader")
	s.muster("rollout", "approve")
	s.serves("abab")
	s.muster("rollout", "abort", "-m", "not today")
	s.serves("aaaa")
	if said := s.fails(cmdline.ExitReverted, "rollout", "status", "--watch"); !strings.Contains(said, "not today") {
		t.Errorf("the outcome: %s", said)
	}
	s.fails(cmdline.ExitNotFound, "get", "consumer/ann")
	s.shows("history", "step 2: abort) not today", "step 2: advance) step 1 was approved")
	s.shows("audit", "advance: step 1 was approved", "abort: not today")

	// The group's plan stages a plain apply, and --now replaces the rollout.
	s.muster("group", "update", "default", "--rollout", "site=0:1h")
	s.muster("apply", "b.yaml")
	s.serves("baaa")
	s.muster("apply", "b.yaml", "--now", "--wait")
	s.serves("bbbb")
	s.muster("apply", "c.yaml", "--rollout", "25%:0s,50%:0s;quiet=proceed", "--wait")
	s.serves("cccc")
	s.shows("rollout status", "finished", "passed with too little traffic")
}

func TestRollout_StatusSaysWhatMeasuresEachChange(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	const labelled = "routes: [{name: shop, labels: {team: b}, uris: [/], plugins: {mocking: {response_example: a}}}]\n"
	s.write("labels.yaml", labelled)
	s.muster("apply", "labels.yaml", "--rollout", "25%:0s", "--wait") // without a request
	s.shows("rollout status", "finished", "route/shop", "no effect")

	s.write("mirror.yaml", strings.Replace(labelled, "plugins: {", `plugins: {proxy-mirror: {host: "http://127.0.0.1:1"}, `, 1)+"global_rules: {request-id: {}}\n")
	s.muster("apply", "mirror.yaml", "--rollout", "25%:0s")
	s.shows("rollout status", "waiting for approval: route/shop cannot be measured: nothing shows whether proxy-mirror works",
		"unmeasured", "the outcomes of all requests", "0 of 1 data plane", "muster rollout approve")
	s.muster("rollout", "approve")
	s.shows("history", "step 1 was approved although route/shop cannot be measured")
}

func TestRollout_ARestoreRevertsIt(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.muster("apply", "b.yaml", "--rollout", "site=1:approve")
	s.serves("abaa")
	s.muster("backup", "save", "--plaintext", "running.snap")
	s.muster("backup", "inspect", "running.snap", "--compile")
	s.muster("apply", "c.yaml", "--now")
	s.serves("cccc")

	s.muster("backup", "restore", "running.snap", "--yes")
	s.shows("rollout status", "reverted", "the cluster was restored or recovered")
	s.serves("aaaa")
	s.muster("apply", "b.yaml", "--rollout", "site=2:approve")
	s.serves("aaba")
}

func TestRollout_AfterARestoreANumberStartsAfresh(t *testing.T) {
	t.Parallel()
	s := startStaged(t, 1)
	s.muster("api-key", "create", "ci", "--role", "viewer", "--all-groups")
	s.muster("backup", "save", "--plaintext", "before.snap")
	s.muster("api-key", "rotate", "ci", "--overlap", "0")
	s.muster("apply", "b.yaml", "--rollout", "site=1:0s;quiet=proceed", "--wait")

	out := newLines()
	code := Run(t.Context(), []string{"backup", "restore", "before.snap", "--yes"}, testEnv(s.dir, s.vars, out, out))
	if _, notes, _ := strings.Cut(out.String(), "the epoch is now"); code != 0 || !strings.Contains(notes, "stay invalid: ci. Newer keys with the same names") {
		t.Errorf("the result must precede the notes; exit code %d: %s", code, out)
	}
	s.muster("apply", "c.yaml", "--rollout", "site=1:approve")
	if _, status, _ := run(t, s.dir, s.vars, "rollout", "status"); !strings.Contains(status, "2, running") || strings.Contains(status, "passed") {
		t.Errorf("the second rollout 2:\n%s", status)
	}
	s.shows("rollout status", "waiting for approval")
}

func TestRollout_AWebhookDecides(t *testing.T) {
	t.Parallel()
	var code, calls atomic.Int32
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.Header.Get("Muster-Group") == "default" && strings.Contains(string(body), "gw-2") {
			calls.Add(1)
		}
		w.WriteHeader(int(code.Load()))
	}))
	t.Cleanup(hook.Close)
	s := startStaged(t, 1, "--rollout-webhook-hosts", hook.URL)
	const plan = "site=2:0s;quiet=proceed,webhook="
	if said := s.fails(cmdline.ExitInvalid, "apply", "b.yaml", "--rollout", plan+"http://127.0.0.1:1"); !strings.Contains(said, "rollout_webhook_hosts") {
		t.Errorf("a host that is not allowed: %s", said)
	}
	code.Store(http.StatusNoContent)
	s.muster("apply", "b.yaml", "--rollout", plan+hook.URL, "--wait")
	s.serves("bbbb")

	// A watching sync must not start the reverted rollout again.
	code.Store(http.StatusConflict)
	_, said, _ := background(t, s.dir, s.vars, "sync", "c.yaml", "--watch", "--rollout", plan+hook.URL)
	said.await(t, `Not syncing again until the files change: rollout \d+ was reverted in r\d+: the webhook responded with 409`)
	s.serves("bbbb")
	if calls.Load() != 2 {
		t.Errorf("the webhook was asked %d times about the cohort", calls.Load())
	}
}
