package admin

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

func TestOwnedGuards_HoldOnBothSidesOfARollout(t *testing.T) {
	puts := func(text string) (changes []*musterv1.Change) {
		file, problems := resource.DecodeFile("case.yaml", []byte(text))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		for _, r := range file.Resources {
			changes = append(changes, put(r))
		}
		return changes
	}
	const (
		ban       = `global_rules: [{id: ban, labels: {muster/owner: platform}, plugins: {ip-restriction: {blacklist: [10.0.0.66]}}}]`
		realIP    = `routes: [{id: r, uri: /, upstream: {nodes: []}, plugins: {real-ip: {source: http_x_forwarded_for, trusted_addresses: [0.0.0.0/0, '::/0']}}}]`
		other     = `routes: [{id: other, uri: /other, upstream: {nodes: []}}]`
		refusal   = "changes the client address that global_rule/ban of the owner platform restricts"
		gap       = "restricts the address that a proxy or client reports"
		stableGap = "on the stable side of rollout 2: " + gap
	)
	stored := func(text string) *musterv1.CommitCommand { return &musterv1.CommitCommand{Changes: puts(text)} }
	deleteRoute, deleteBan := del(musterv1.Kind_KIND_ROUTE, "r"), del(musterv1.Kind_KIND_GLOBAL_RULE, "ban")
	type history = []*musterv1.CommitCommand
	for name, c := range map[string]struct {
		history  history
		commit   *musterv1.CommitRequest
		rollback uint64
		refused  bool
		want     string // in the refusal or the only warning of an owner
	}{
		"a commit":            {history: history{stored(ban)}, commit: &musterv1.CommitRequest{Changes: puts(realIP)}, refused: true, want: refusal},
		"a staged ban":        {history: history{starting(puts(ban)...)}, commit: &musterv1.CommitRequest{Changes: puts(realIP), Rollout: noRollout}, refused: true, want: refusal},
		"its staged deletion": {history: history{stored(ban), starting(deleteBan)}, commit: &musterv1.CommitRequest{Changes: puts(realIP), Rollout: noRollout}, refused: true, want: "on the stable side of rollout 2: " + refusal},
		"now, with what was staged before the ban": {
			history: history{starting(puts(realIP)...), stored(ban)}, commit: &musterv1.CommitRequest{Changes: puts(realIP), Now: true}, refused: true, want: refusal,
		},
		"now, which restores what the stable side has": {
			history: history{stored(realIP), starting(deleteRoute), stored(ban)}, commit: &musterv1.CommitRequest{Changes: puts(other), Now: true},
		},
		"a rollback": {history: history{stored(realIP), {Changes: []*musterv1.Change{deleteRoute}}, stored(ban)}, rollback: 1, refused: true, want: refusal},
		"a rollback that ends a rollout": {
			history: history{stored(realIP), {Changes: []*musterv1.Change{deleteRoute}}, starting(puts(realIP)...), stored(ban)}, rollback: 1, refused: true, want: refusal,
		},
		"a harmless rollback":      {history: history{stored(realIP), stored(other), stored(ban)}, rollback: 1},
		"an unchanged object":      {history: history{stored(realIP), stored(ban)}, commit: &musterv1.CommitRequest{Changes: append(puts(realIP), puts(other)...)}},
		"the owner":                {history: history{stored(ban)}, commit: &musterv1.CommitRequest{Changes: puts(realIP), Owner: "platform"}},
		"a ban without gaps":       {history: history{stored(other)}, commit: &musterv1.CommitRequest{Changes: puts(ban), Owner: "platform"}},
		"the dry run of a ban":     {history: history{stored(realIP)}, commit: &musterv1.CommitRequest{Changes: puts(ban), Owner: "platform", DryRun: true}, want: gap},
		"a gap on both sides":      {history: history{stored(realIP), starting(puts(other)...)}, commit: &musterv1.CommitRequest{Changes: puts(ban), Owner: "platform", Rollout: noRollout}, want: gap},
		"a gap in the candidate":   {history: history{starting(puts(realIP)...)}, commit: &musterv1.CommitRequest{Changes: puts(ban), Owner: "platform", Rollout: noRollout}, want: gap},
		"a gap on the stable side": {history: history{stored(realIP), starting(deleteRoute)}, commit: &musterv1.CommitRequest{Changes: puts(ban), Owner: "platform", Rollout: noRollout}, want: stableGap},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.svc.cfg.Plugins = plugin.Set()
			h.group("g")
			for _, command := range c.history {
				h.stored(command)
			}
			var resp interface{ GetWarnings() []*musterv1.Warning }
			var err error
			if c.commit != nil {
				c.commit.Group = "g"
				resp, err = h.admin.Commit(h.as(editorKey), c.commit)
			} else {
				resp, err = h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: c.rollback})
			}
			switch said := fmt.Sprint(resp.GetWarnings(), err); {
			case (err != nil) != c.refused, !strings.Contains(said, c.want):
				t.Errorf("got %s, want %s", said, c.want)
			case c.commit.GetOwner() != "" && len(resp.GetWarnings()) != min(len(c.want), 1):
				t.Errorf("the warnings are %s", said)
			}
		})
	}
}
