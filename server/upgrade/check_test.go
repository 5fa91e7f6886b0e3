package upgrade_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/upgrade"
)

const (
	plain     = `routes: [{id: r, uri: /, upstream: {nodes: []}}]`
	secondKey = `routes: [{id: r, uri: /, upstream: {nodes: []}, plugins: {key-auth: {hide_credentials: true}, basic-auth: {hide_credentials: true}}}]`
	pair      = `global_rules: [{id: a, plugins: {key-auth: {hide_credentials: true}}}, {id: b, plugins: {basic-auth: {hide_credentials: true}}}]`
	renaming  = `global_rules: [{id: a, plugins: {key-auth: {hide_credentials: true}, forward-auth: {uri: "http://a.test", upstream_headers: [X-Consumer-Username]}}}]`
	mask      = `routes: [{id: r, uri: /, upstream: {nodes: []}, plugins: {serverless-post-function: {phase: body_filter, functions: ['return function() ngx.arg[1] = ngx.arg[1]:gsub("%d+", "x") end']}}}]`
	levelLine = "the group has level 3, and gets the behaviour of level 7"
)

func puts(t *testing.T, text string) *musterv1.CommitCommand {
	t.Helper()
	file, problems := resource.DecodeFile("f.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return &musterv1.CommitCommand{Changes: plan.New(file.Resources, nil, nil).Puts}
}

func staging(commit *musterv1.CommitCommand) *musterv1.CommitCommand {
	commit.Rollout = &musterv1.RolloutTransition{
		Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 5}}},
	}
	return commit
}

// stored returns a group after some commits, which nothing has validated.
func stored(t *testing.T, meta *musterv1.Group, commits ...*musterv1.CommitCommand) *state.Group {
	t.Helper()
	meta.Id = "g"
	st, result := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: meta}})
	for _, commit := range commits {
		if result.Err != nil {
			break
		}
		commit.Group = "g"
		st, result = st.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}})
	}
	if result.Err != nil {
		t.Fatal(result.Err)
	}
	g, _ := st.Group("g")
	return g
}

func TestCheck(t *testing.T) {
	type commits = []*musterv1.CommitCommand
	for name, c := range map[string]struct {
		level    uint32
		template string
		commits  commits
		want     []string // "!" marks a change that blocks
	}{
		"a current group":                     {7, "", commits{puts(t, secondKey), staging(puts(t, mask))}, nil},
		"an old group":                        {3, "", commits{puts(t, plain)}, []string{levelLine}},
		"a marked group":                      {3, "", commits{puts(t, mask), {Level: 7, UpgradedTo: 8}}, nil},
		"a route that is closed":              {3, "", commits{puts(t, secondKey)}, []string{levelLine, "route/r responds with 503"}},
		"two global authentications":          {3, "", commits{puts(t, pair)}, []string{"!global_rule/a is one of two global authentications", levelLine}},
		"the same in a current group":         {7, "", commits{puts(t, pair)}, []string{"!global_rule/a is one of two global authentications"}},
		"a global rule that renames":          {3, "", commits{puts(t, renaming)}, []string{"!global_rule/a blocks the revision", levelLine}},
		"a mask":                              {3, "", commits{puts(t, mask)}, []string{"!route/r gets a response's body in parts", levelLine}},
		"a rollout":                           {3, "", commits{puts(t, plain), staging(puts(t, secondKey))}, []string{levelLine, "both sides of rollout 2", "route/r responds with 503"}},
		"a mask on the stable side":           {3, "", commits{puts(t, mask), staging(puts(t, plain))}, []string{"!route/r gets a response's body in parts", levelLine, "both sides"}},
		"a template":                          {3, "platform", commits{puts(t, secondKey)}, nil},
		"a template with a change that leaks": {3, "platform", commits{puts(t, mask)}, []string{"!route/r gets a response's body in parts"}},
	} {
		c.commits[0].Changes = append(c.commits[0].Changes, puts(t, "settings: {keep_escaped_slashes: false}").Changes...)
		for _, label := range []string{"", "0.7", "0.8"} {
			g := stored(t, &musterv1.Group{Level: c.level, Template: c.template, Labels: map[string]string{upgrade.Label: label}}, c.commits...)
			changes := upgrade.Check(g, nil)
			if !slices.EqualFunc(changes, c.want, func(got *musterv1.UpgradeChange, want string) bool {
				text, blocks := strings.CutPrefix(want, "!")
				return strings.HasPrefix(upgrade.Describe(got), text) && got.GetBlocks() == blocks && got.GetRemedy() != ""
			}) {
				t.Errorf("%s: got %v, want %q", name, changes, c.want)
			}
			if want := len(c.want) > 0 && (label != "0.8" || c.want[0][0] == '!'); changes.Withhold(g) != want {
				t.Errorf("%s with the label %q: withheld: %t", name, label, !want)
			}
		}
	}
}

func TestCheckRestored_TakesAGapInTheHistoryForTheRaise(t *testing.T) {
	commits := []*musterv1.CommitCommand{puts(t, mask)}
	for i := range 12 { // a burst, of which a short history keeps only some
		commits = append(commits, puts(t, fmt.Sprintf(`routes: [{id: r, uri: /%d, upstream: {nodes: []}}]`, i)))
	}
	for limit, refused := range map[uint32]bool{100: false, 8: true} {
		g := stored(t, &musterv1.Group{Level: 7, HistoryLimit: limit}, commits...)
		back, err := state.Preview(g, &musterv1.CommitCommand{RollbackTo: 1}, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		if problems := upgrade.CheckRestored(g, back.Group, 1); (len(problems) > 0) != refused {
			t.Errorf("with %d revisions kept: %v", limit, problems)
		}
	}
}
