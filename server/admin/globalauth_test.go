package admin

import (
	"context"
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

const (
	keyAuthRule   = "{id: a, plugins: {key-auth: {}}},"
	basicAuthRule = "{id: b, plugins: {basic-auth: {}}},"
)

func ruleChanges(t *testing.T, rules string) (changes []*musterv1.Change) {
	t.Helper()
	file, problems := resource.DecodeFile("rules.yaml", []byte("global_rules: ["+rules+"]"))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	for _, r := range file.Resources {
		changes = append(changes, put(r))
	}
	return changes
}

// realTrials returns the problems that the real compiler finds.
type realTrials struct{ fakeCompiler }

func (realTrials) Trial(_ context.Context, _ compile.Limit, _ *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error) {
	base, _, _ := compile.Full(before.View())
	compiled, _, problems := base.Next(after.View(), changes)
	return compiled, problems, nil
}

// withStoredRules gives the group h global rules without validation, as an earlier release may have.
func withStoredRules(t *testing.T, rules string) *harness {
	t.Helper()
	h := newDiscoveryTest(t, false).harness
	h.svc.cfg.Compiler = realTrials{}
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "h", Name: "h", Level: state.GroupLevel}}})
	h.store.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "h", Changes: ruleChanges(t, rules)}}})
	return h
}

func TestCommit_RefusesASecondGlobalAuthentication(t *testing.T) {
	const pair, otherRule = keyAuthRule + basicAuthRule, "{id: c, plugins: {cors: {}}}"
	for _, c := range []struct {
		name, stored, written string
		refused               bool
	}{
		{"a later rule", keyAuthRule, basicAuthRule, true},
		{"an earlier rule", basicAuthRule, keyAuthRule, true},
		{"both at once", otherRule, pair, true},
		{"a disabled plugin", keyAuthRule, "{id: b, plugins: {basic-auth: {_meta: {disable: true}}}}", false},
		{"a rule beside a stored pair", pair, otherRule, false},
		{"another plugin in a stored pair", pair, "{id: a, plugins: {key-auth: {}, cors: {}}}", false},
		{"a changed plugin of a stored pair", pair, "{id: b, plugins: {basic-auth: {hide_credentials: true}}}", true},
		{"the repair", pair, "{id: b, plugins: {cors: {}}}", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := withStoredRules(t, c.stored)
			tx, err := h.svc.commitOf(t.Context(), &musterv1.CommitRequest{Group: "h", Changes: ruleChanges(t, c.written)})
			if err != nil {
				t.Fatal(err)
			}
			_, err = h.svc.write(t.Context(), tx)
			if (err != nil) != c.refused || strings.Contains(fmt.Sprint(violationsIn(err)), "multi-auth") != c.refused {
				t.Errorf("got %v; want a refusal: %v", err, c.refused)
			}
		})
	}
}
