package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// recordingCompiler really compiles, with the problems of fakeCompiler. It records the changed objects of
// each trial, after a "+" if the trial has a base.
type recordingCompiler struct {
	fakeCompiler
	trials []string
}

func (r *recordingCompiler) Trial(ctx context.Context, limit compile.Limit, base *compile.Compiled, before, after *state.Group, changes []state.Change) (*compile.Compiled, resource.Problems, error) {
	trial := "+"
	if base == nil {
		trial = ""
		base, _, _ = compile.Full(before.View())
	}
	for _, c := range changes {
		trial += c.Key.ID
	}
	r.trials = append(r.trials, trial)
	compiled, _, _ := base.Next(after.View(), changes)
	_, problems, err := r.fakeCompiler.Trial(ctx, limit, base, before, after, changes)
	return compiled, problems, err
}

func TestEvaluate_RunsTheStagesThatATransactionNeeds(t *testing.T) {
	type changes = []*musterv1.Change
	service := func(id, desc string) *musterv1.Change {
		r := serviceOf(id, "10.0.0.1")
		r.GetService().Desc = desc
		return put(r)
	}
	consumer := func(name, key string) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{
			Username: name, Plugins: map[string]*structpb.Struct{"key-auth": {Fields: map[string]*structpb.Value{"key": structpb.NewStringValue(key)}}},
		}}})
	}
	// A commit of these fills the shards of API keys, and one of their deletions empties them.
	var manyKeys, noKeys changes
	for i := range 200 {
		name := fmt.Sprint("k", i)
		manyKeys, noKeys = append(manyKeys, consumer(name, "key-of-"+name)), append(noKeys, del(musterv1.Kind_KIND_CONSUMER, name))
	}
	withSecret := &musterv1.CommitCommand{Secrets: map[string]string{"$env://A": "a"}, Changes: changes{consumer("c", "$env://A")}}
	rollout := starting(service("a", "staged"), del(musterv1.Kind_KIND_SERVICE, "b"))

	for name, c := range map[string]struct {
		full    bool // the group is above its quota of objects
		stored  *musterv1.CommitCommand
		request *musterv1.CommitRequest
		command *musterv1.CommitCommand // in place of a request

		trials   string // a pattern: "*" is any one trial
		compiled string // "base", "new" or ""
		shards   bool
		warning  string
		err      string
	}{
		"a change":  {request: &musterv1.CommitRequest{Changes: changes{service("a", "new")}}, trials: "+a", compiled: "new"},
		"no change": {request: &musterv1.CommitRequest{Changes: changes{service("a", "")}}, compiled: "base"},
		"a missing reference comes before the start refusal": {
			request: &musterv1.CommitRequest{Rollout: "50%:2m", Changes: changes{put(routeOf("r", "missing", "/"))}}, err: "does not exist",
		},
		"the start refusal comes before the quota": {
			full: true, request: &musterv1.CommitRequest{Rollout: "50%:2m", Changes: changes{service("c", "")}}, err: "data plane",
		},
		"no start refusal if nothing is staged": {
			request: &musterv1.CommitRequest{Rollout: "50%:2m", Changes: changes{consumer("c", "key")}}, trials: "+c", compiled: "new", warning: "never staged",
		},
		"the quota comes before secrets": {full: true, request: &musterv1.CommitRequest{Changes: changes{consumer("c", "$env://A")}}, err: "quota"},
		"secrets come before the trial":  {request: &musterv1.CommitRequest{Changes: changes{consumer("c", "$env://A")}}, err: "cannot resolve"},
		"a failed trial":                 {request: &musterv1.CommitRequest{Changes: changes{service("a", uncompilable)}}, trials: "+a", err: "cannot be translated"},
		"a deleted secret":               {full: true, stored: withSecret, command: &musterv1.CommitCommand{DeletedSecrets: []string{"$env://A"}}},
		"an abort alone": {full: true, stored: rollout, command: &musterv1.CommitCommand{
			Rollout: &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT, Id: 2},
		}},
		"an abort with a change": {stored: rollout, request: &musterv1.CommitRequest{Now: true, Changes: changes{service("c", "")}}, trials: "c"},
		"a change during a rollout": {
			stored: rollout, request: &musterv1.CommitRequest{Changes: changes{service("c", "")}}, trials: "+c c", compiled: "new",
		},
		"a change that fails on the stable side": {
			stored: rollout, request: &musterv1.CommitRequest{Changes: changes{service("c", jealous)}}, trials: "+c c", err: "on the stable side of rollout 2: two rivals",
		},
		"leaving the key shards": {
			stored: &musterv1.CommitCommand{Changes: manyKeys}, request: &musterv1.CommitRequest{Changes: noKeys}, trials: "* *", compiled: "new", shards: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			h, compiler := newHarness(t), &recordingCompiler{}
			h.store.commit(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", Level: state.GroupLevel}}})
			h.commit(service("a", ""), service("b", jealous))
			if c.stored != nil {
				h.stored(proto.CloneOf(c.stored))
			}
			if c.full {
				if _, err := h.svc.SetQuota(t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: &musterv1.Quota{Objects: proto.Uint64(1)}}); err != nil {
					t.Fatal(err)
				}
			}
			cfg := h.svc.cfg
			cfg.Compiler = compiler
			svc := New(cfg)
			tx := &transaction{group: "g", command: func(*state.Group) (draft, error) { return draft{commit: c.command}, nil }}
			if c.request != nil {
				c.request.Group = "g"
				var err error
				if tx, err = svc.commitOf(t.Context(), c.request); err != nil {
					t.Fatal(err)
				}
			}
			g, _ := h.store.State().Group("g")
			base, _, _ := compile.Full(g.View())

			e, err := svc.evaluate(t.Context(), tx, g, base)
			trials := strings.Fields(c.trials)
			if !slices.EqualFunc(compiler.trials, trials, func(got, want string) bool { return want == "*" || got == want }) {
				t.Errorf("trials = %q, want %q", compiler.trials, trials)
			}
			if c.err != "" {
				if err == nil || !strings.Contains(err.Error(), c.err) {
					t.Errorf("err = %v, want %q", err, c.err)
				}
				return
			} else if err != nil {
				t.Fatal(err)
			}
			compiled := "new"
			switch e.compiled {
			case nil:
				compiled = ""
			case base:
				compiled = "base"
			}
			if compiled != c.compiled {
				t.Errorf("the compilation is %q, want %q", compiled, c.compiled)
			}
			if command, group := e.command.GetCommit().GetKeyShards(), e.outcome.Group.View().KeyShards(); command != c.shards || group != c.shards {
				t.Errorf("key shards: %t in the command and %t in the group, want %t", command, group, c.shards)
			}
			if got := fmt.Sprint(e.warnings); !strings.Contains(got, c.warning) || (c.warning == "" && len(e.warnings) > 0) {
				t.Errorf("warnings = %s, want %q", got, c.warning)
			}
		})
	}
}
