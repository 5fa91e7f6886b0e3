package admin

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// stored commits to group g without validation.
func (h *harness) stored(c *musterv1.CommitCommand) {
	h.t.Helper()
	c.Group = "g"
	if result := h.store.commit(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: c}}); result.Err != nil {
		h.t.Fatal(result.Err)
	}
}

func starting(changes ...*musterv1.Change) *musterv1.CommitCommand {
	return &musterv1.CommitCommand{Changes: changes, Rollout: &musterv1.RolloutTransition{
		Action: musterv1.RolloutAction_ROLLOUT_ACTION_START, Plan: &musterv1.RolloutPlan{Steps: []*musterv1.RolloutStep{{Percent: 5}}},
	}}
}

// noSecrets is a secret manager that has none.
type noSecrets struct{}

func (noSecrets) Lookup(context.Context, string, []string) (map[string]string, map[string]error) {
	return nil, nil
}

func TestNow_IsJudgedOnItsOwnChanges(t *testing.T) {
	withSecret := routeOf("r", "s", "/")
	withSecret.GetRoute().Plugins = map[string]*structpb.Struct{"cors": {Fields: map[string]*structpb.Value{"key": structpb.NewStringValue("$env://A")}}}
	for name, meanwhile := range map[string]func(*harness){
		"the secret of a restored object was deleted": func(h *harness) { h.stored(&musterv1.CommitCommand{DeletedSecrets: []string{"$env://A"}}) },
		"the quota was lowered": func(h *harness) {
			if _, err := h.svc.SetQuota(h.t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: &musterv1.Quota{Objects: proto.Uint64(1)}}); err != nil {
				h.t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t)
			h.svc.cfg.Secrets = noSecrets{}
			h.group("g")
			h.stored(&musterv1.CommitCommand{Secrets: map[string]string{"$env://A": "a"}, Changes: []*musterv1.Change{put(serviceOf("s", "10.0.0.1")), put(proto.CloneOf(withSecret))}})
			h.stored(starting(del(musterv1.Kind_KIND_ROUTE, "r")))
			meanwhile(h)

			fix := serviceOf("s", "10.0.0.2")
			req := &musterv1.CommitRequest{Group: "g", Now: true, Changes: []*musterv1.Change{put(fix)}}
			fix.GetService().Desc = uncompilable
			if _, err := h.admin.Commit(h.as(editorKey), req); err == nil {
				t.Fatal("an invalid fix was accepted")
			}
			fix.GetService().Desc = ""
			if _, err := h.admin.Commit(h.as(editorKey), req); err != nil {
				t.Errorf("%v %v", err, violationsIn(err))
			}
		})
	}
}

func TestNow_MayKeepTheCandidateAboveALoweredQuota(t *testing.T) {
	h := newHarness(t)
	h.group("g")
	h.stored(starting(put(serviceOf("a", "10.0.0.1")), put(serviceOf("b", "10.0.0.1"))))
	if _, err := h.svc.SetQuota(t.Context(), &musterv1.SetQuotaRequest{Group: "g", Quota: &musterv1.Quota{Objects: proto.Uint64(1)}}); err != nil {
		t.Fatal(err)
	}
	changes := []*musterv1.Change{put(serviceOf("a", "10.0.0.2")), put(serviceOf("b", "10.0.0.2")), put(serviceOf("c", "10.0.0.2"))}
	for _, n := range []int{3, 2} {
		if _, err := h.admin.Commit(h.as(editorKey), &musterv1.CommitRequest{Group: "g", Now: true, Changes: changes[:n]}); (err == nil) != (n == 2) {
			t.Errorf("%d objects: %v", n, err)
		}
	}
}

func TestRollout_WarnsThatItDelaysTheEndOfACertificate(t *testing.T) {
	ssl := func(key, ca, name string) *musterv1.Change {
		return put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: "s", Key: key, Snis: []string{name}, Client: &musterv1.SslClient{Ca: ca}}}})
	}
	h := newHarness(t)
	h.group("g")
	h.stored(&musterv1.CommitCommand{Changes: []*musterv1.Change{ssl("key", "ca", "a.test")}})
	g, _ := h.store.State().Group("g")
	for name, c := range map[string]struct {
		change *musterv1.Change
		warns  bool
	}{
		"deleted":             {del(musterv1.Kind_KIND_SSL, "s"), true},
		"another CA":          {ssl("key", "new", "a.test"), true},
		"renamed and renewed": {ssl("new", "ca", "b.test"), true},
		"renamed":             {ssl("key", "ca", "b.test"), false},
		"renewed":             {ssl("new", "ca", "a.test"), false},
	} {
		outcome, err := state.Preview(g, starting(c.change, put(serviceOf("s", "10.0.0.1"))), "", nil)
		if err != nil {
			t.Fatal(err)
		}
		said := ""
		for _, w := range rolloutWarnings(g, &musterv1.CommitRequest{}, outcome) {
			said += w.GetMessage()
		}
		if strings.Contains(said, "ssl/s is staged") != c.warns {
			t.Errorf("%s: %q", name, said)
		}
	}
}
