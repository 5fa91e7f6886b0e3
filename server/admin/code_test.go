package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/plan"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

func codeHarness(t *testing.T) *harness {
	t.Helper()
	h := withPlan(t, "")
	h.svc.cfg.Plugins = plugin.Set()
	return h
}

// filePuts returns the changes that write the objects of a file.
func filePuts(t *testing.T, format string, args ...any) []*musterv1.Change {
	t.Helper()
	file, problems := resource.DecodeFile("f.yaml", fmt.Appendf(nil, format, args...))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return plan.New(file.Resources, nil, nil).Puts
}

func (h *harness) module(name string) *musterv1.LuaModule {
	e, _ := h.current().View().Get(resource.CustomPluginKey(name))
	return resourceOf(e).GetCustomPlugin().GetModule()
}

func TestCode_IsLoadedWithoutTheGroupsTurn(t *testing.T) {
	h := codeHarness(t)
	var free []func()
	for range codeWorkers {
		release, _ := h.svc.code.workers.Take(t.Context(), struct{}{})
		free = append(free, release)
	}
	for _, dryRun := range []bool{false, true} {
		ctx, cancel := context.WithCancel(h.as(editorKey))
		req := &musterv1.CommitRequest{Group: "g", DryRun: dryRun, Changes: filePuts(t, "custom_plugins: [{name: own, source: 'return {}'}]")}
		done := make(chan error)
		go func() {
			_, err := h.admin.Commit(ctx, req)
			done <- err
		}()
		testwait.Until(t, "the code waits for a worker", func() bool { return h.svc.code.groups.Owners() == 1 })
		if _, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", DryRun: dryRun, Changes: filePuts(t, "consumers: [{username: u%v}]", dryRun)}); err != nil {
			t.Errorf("another write: %v", err)
		}
		cancel()
		if err := <-done; status.Code(err) != codes.Canceled {
			t.Errorf("the waiting write ended with %v", err)
		}
		testwait.Until(t, "it has left the queue", func() bool { return h.svc.code.groups.Owners() == 0 })
	}
	for _, release := range free {
		release()
	}
}

func TestCode_ALibraryUpdatesItsDependents(t *testing.T) {
	h := codeHarness(t)
	const library = "custom_plugins: [{name: lib, source: 'return {priority = %d}'}]"
	dependents := filePuts(t, `custom_plugins:
  - {name: middle, source: 'return {priority = require("lib").priority}'}
  - {name: own, source: 'return {priority = require("middle").priority, access = function() end}'}`)
	dependents[1].GetPut().GetCustomPlugin().Module = &musterv1.LuaModule{Priority: 99} // a client's module does not count
	h.commit(append(dependents, filePuts(t, library, 1)...)...)
	second := h.commit(filePuts(t, library, 2)...)
	if got := h.module("own").GetPriority(); got != 2 {
		t.Errorf("the priority is %d after the change", got)
	}
	if again := h.commit(dependents...); again.GetRevision() != second.GetRevision() {
		t.Errorf("the same dependents made a revision: %v", again)
	}

	h.commit(filePuts(t, `custom_plugins: [{name: late, source: 'return {priority = require("lib").priority, log = function() end}'}]`)...)
	if _, err := musterv1.NewRevertServiceClient(h.conn).Revert(h.as(editorKey), &musterv1.RevertRequest{Group: "g", Revision: second.GetRevision()}); err != nil {
		t.Fatal(err)
	}
	if own, late := h.module("own").GetPriority(), h.module("late").GetPriority(); own != 1 || late != 1 {
		t.Errorf("the priorities are %d and %d after the revert", own, late)
	}
}

func TestCode_ChecksSecretsWithoutQuotingOrDelayingThem(t *testing.T) {
	h := codeHarness(t)
	secrets := secretsIn{"$env://A": "bad-secret"}
	h.svc.cfg.Secrets = secrets
	h.commit(filePuts(t, `custom_plugins:
  - name: own
    source: |
      return {priority = 1, access = function() end, check_schema = function(conf)
        return conf.word == "good", "rejected " .. conf.word:reverse()
      end}`)...)
	route := filePuts(t, "routes: [{id: r, uri: /, plugins: {own: {word: $env://A}}}]")
	_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: route})
	if got := violationsIn(err)["changes[0].put.route.plugins.own"].GetDescription(); !strings.Contains(got, "depends on a secret") || strings.Contains(fmt.Sprint(err), "terces") {
		t.Fatalf("got %v", err)
	}
	secrets["$env://A"] = "good"
	h.commit(route...)
	secrets["$env://A"] = "renewed"
	if err := h.svc.RefreshSecrets(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got, _ := h.current().View().Secret("$env://A"); got != "renewed" {
		t.Errorf("the secret is %q", got)
	}
}

func TestCode_ATransactionHasABudget(t *testing.T) {
	h := codeHarness(t)
	tx, err := h.svc.commitOf(t.Context(), &musterv1.CommitRequest{Group: "g", Changes: filePuts(t, "custom_plugins: [{name: own, source: 'return {}'}]")})
	if err != nil {
		t.Fatal(err)
	}
	tx.codeSteps = maxCodeSteps - 1 // the first job passes the limit
	if _, err := h.svc.write(t.Context(), tx); !strings.Contains(fmt.Sprint(err), "more than 50000000 steps") {
		t.Errorf("got %v", err)
	}
}

func TestCheckText_NamesTheLinesOfCode(t *testing.T) {
	h := codeHarness(t)
	h.commit(filePuts(t, `custom_plugins: [{name: own, source: 'return {priority = 1, schema = {required = {"a"}}, access = function() end}'}]`)...)
	resp, err := musterv1.NewConsoleServiceClient(h.conn).CheckText(h.as(viewerKey), &musterv1.CheckTextRequest{Group: "g", Text: `routes:
  - uri: /
    plugins:
      own: {}
      serverless-pre-function:
        functions:
          - |
            return function()
              io.open("a")
            end
`})
	var got []string
	for _, p := range resp.GetProblems() {
		got = append(got, fmt.Sprint(p.GetLine(), " ", p.GetWarning()))
	}
	if err != nil || fmt.Sprint(got) != "[4 false 9 true]" || len(resp.GetChanges()) > 0 {
		t.Errorf("got %v, %v", resp, err)
	}
}

func TestCode_DuringARollout(t *testing.T) {
	h := codeHarness(t)
	const library, own = "custom_plugins: [{name: lib, source: 'return {priority = %d}'}]", "custom_plugins: [{name: own, source: 'return {priority = %s, access = function() end}'}]"
	h.commit(append(filePuts(t, library, 1), filePuts(t, own, `require("lib").priority`)...)...)
	commit := func(req *musterv1.CommitRequest) error {
		req.Group = "g"
		_, err := h.admin.Commit(h.as(editorKey), req)
		return err
	}
	stage := func() {
		t.Helper()
		if err := commit(&musterv1.CommitRequest{Changes: filePuts(t, own, "5"), Rollout: "100%:approve"}); err != nil || h.current().Rollout() == nil {
			t.Fatalf("no rollout: %v", err)
		}
	}

	// Only the stable side's version requires the library.
	stage()
	if err := commit(&musterv1.CommitRequest{Changes: filePuts(t, library, 2)}); !strings.Contains(fmt.Sprint(err), "would load differently") {
		t.Errorf("a change of both sides: %v", err)
	}
	if err := commit(&musterv1.CommitRequest{Changes: filePuts(t, library, 2), Now: true}); err != nil || h.module("own").GetPriority() != 2 {
		t.Errorf("with now: %v, %v", h.module("own"), err)
	}

	// An abort brings code back although the group is denied it.
	stage()
	if _, err := h.svc.SetQuota(t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: &musterv1.Quota{DenyCode: new(true)}}); err != nil {
		t.Fatal(err)
	}
	if err := commit(&musterv1.CommitRequest{Changes: filePuts(t, "consumers: [{username: a}]"), Now: true}); err != nil || h.module("own").GetPriority() != 2 {
		t.Errorf("after the abort: %v, %v", h.module("own"), err)
	}
}
