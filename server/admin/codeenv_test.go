package admin

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile/plugin"
)

const (
	unsetGuard    = `function() if ngx.var.http_t ~= os.getenv("T") then return 401 end end`
	unsetInline   = `routes: [{id: r, uri: %s, plugins: {serverless-pre-function: {phase: %s, functions: ['return ` + unsetGuard + `']}}}]`
	unsetPlugin   = `custom_plugins: [{name: own, source: 'require("lib") return {priority = %d, access = ` + unsetGuard + `}', env: {%s}}]`
	unsetCompared = "may take a missing value for a match"
)

// withUnsetVariables returns a group with such code as an earlier release stored it, and the revision with that code.
func withUnsetVariables(t *testing.T) (*harness, uint64) {
	t.Helper()
	h := withPlan(t, "")
	h.svc.cfg.Plugins = plugin.Set()
	h.commit(filePuts(t, unsetPlugin, 1, "T: a")...)
	changes := filePuts(t, unsetInline+"\n"+unsetPlugin, "/", "access", 1, "")
	for _, c := range changes {
		if own := c.GetPut().GetCustomPlugin(); own != nil {
			own.Module = proto.CloneOf(h.module("own"))
		}
	}
	h.stored(&musterv1.CommitCommand{Changes: changes})
	return h, h.current().Revision()
}

func TestCode_OnlyANewComparisonWithAnUnsetVariableIsRefused(t *testing.T) {
	h, _ := withUnsetVariables(t)
	const library = `custom_plugins: [{name: lib, source: 'return {t = os.getenv("T")}', env: {%s}}]`
	for _, step := range []struct{ name, text, refused string }{
		{"another path", fmt.Sprintf(unsetInline, "/b", "access"), ""},
		{"another phase", fmt.Sprintf(unsetInline, "/b", "rewrite"), ""},
		// The Kubernetes controller finds the object by this path.
		{"another route", strings.Replace(fmt.Sprintf(unsetInline, "/c", "access"), "id: r", "id: s", 1), "changes[0].put.route.plugins.serverless-pre-function.functions[0]"},
		{"another variable", fmt.Sprintf(unsetPlugin, 1, "U: a"), ""},
		{"a new library", fmt.Sprintf(library, "T: a"), ""},
		{"another source", fmt.Sprintf(unsetPlugin, 2, ""), "changes[0].put.custom_plugin.source"},
		{"the variable", fmt.Sprintf(unsetPlugin, 2, "T: a"), ""},
		{"its removal", fmt.Sprintf(unsetPlugin, 2, ""), "changes[0].put.custom_plugin.source"},
		{"a library's variable", `custom_plugins: [{name: user, source: 'return function(t) return t == require("lib").t end'}]`, ""},
		{"its removal from the library", fmt.Sprintf(library, ""), "custom_plugin/user.source"},
	} {
		changes := filePuts(t, "%s", step.text)
		_, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Changes: changes, DryRun: true})
		if (err != nil) != (step.refused != "") || (err != nil && !strings.Contains(violationsIn(err)[step.refused].GetDescription(), unsetCompared)) {
			t.Fatalf("%s: got %v", step.name, err)
		}
		checked, checkErr := musterv1.NewConsoleServiceClient(h.conn).CheckText(h.as(viewerKey), &musterv1.CheckTextRequest{Group: "g", Text: step.text})
		if checkErr != nil || (len(checked.GetChanges()) == 0) != strings.HasPrefix(step.refused, "changes") {
			t.Errorf("%s: the editor's check gives %v, %v", step.name, checked, checkErr)
		}
		if err == nil {
			h.commit(changes...)
		}
	}
}

func TestCode_AReturnToAnUnsetVariableOnlyWarns(t *testing.T) {
	h, stored := withUnsetVariables(t)
	correct := func() uint64 {
		return h.commit(filePuts(t, "routes: [{id: r, uri: /, plugins: {serverless-pre-function: {functions: ['return print']}}}]\n"+unsetPlugin, 2, "T: a")...).GetRevision()
	}
	reverted, err := musterv1.NewRevertServiceClient(h.conn).Revert(h.as(editorKey), &musterv1.RevertRequest{Group: "g", Revision: correct()})
	if err != nil || strings.Count(fmt.Sprint(reverted.GetCommit().GetWarnings()), unsetCompared) != 2 {
		t.Errorf("a revert: %v, %v", reverted, err)
	}
	correct()
	back, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: stored})
	if err != nil || strings.Count(fmt.Sprint(back.GetWarnings()), unsetCompared) != 2 {
		t.Errorf("a rollback: %v, %v", back, err)
	}
}
