package admin

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func (h *harness) revert(key string, req *musterv1.RevertRequest) (*musterv1.CommitResponse, error) {
	req.Group = "g"
	resp, err := musterv1.NewRevertServiceClient(h.conn).Revert(h.as(key), req)
	return resp.GetCommit(), err
}

// storeKey stores an API key whose text is its name.
func (h *harness) storeKey(name string, grant *musterv1.Grant) {
	hash := sha256.Sum256([]byte(name))
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
		Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: hash[:], Grant: grant}},
	}}})
}

// step makes one revision. A word before the objects says what it does to the rollout.
func (h *harness) step(text string) {
	h.t.Helper()
	word, rest, _ := strings.Cut(text, " ")
	running, cmd := h.current().Rollout().GetId(), &musterv1.CommitCommand{}
	switch word {
	case "start":
		cmd = starting(changesOf(h.t, rest)...)
		cmd.Rollout.Id = running
	case "finish", "abort":
		action := musterv1.RolloutAction(musterv1.RolloutAction_value["ROLLOUT_ACTION_"+strings.ToUpper(word)])
		cmd.Rollout, cmd.Changes = &musterv1.RolloutTransition{Action: action, Id: running}, changesOf(h.t, rest)
	case "rollback":
		cmd.RollbackTo = 1
	case "level":
		cmd.Level = 5
	case "refresh":
		cmd.Secrets = map[string]string{"$secret://env/KEY": rest}
	default:
		cmd.Changes = changesOf(h.t, text)
	}
	h.stored(cmd)
}

// uris lists the objects of a view, routes with their URIs.
func uris(v state.View) string {
	var all []string
	for e := range v.Entries() {
		all = append(all, e.Key.ID+strings.Join(e.Resource.GetRoute().GetUris(), ""))
	}
	return strings.Join(all, " ")
}

func routes(pairs ...string) string {
	var all []string
	for _, pair := range pairs {
		id, uri, _ := strings.Cut(pair, "/")
		all = append(all, fmt.Sprintf("{id: %s, uri: /%s, upstream: {nodes: []}}", id, uri))
	}
	return "routes: [" + strings.Join(all, ", ") + "]"
}

func TestRevert_UndoesOneRevisionAndNothingLater(t *testing.T) {
	const service = "services: [{id: s, upstream: {nodes: []}}]"
	const secret = `routes: [{id: a, uri: /2, upstream: {nodes: []}, plugins: {openid-connect: {client_secret: "$secret://env/KEY"}}}]`
	for name, c := range map[string]struct {
		// The steps make the revisions from 2 on, after route a/1.
		steps    []string
		revision uint64
		// want is what both sides have afterwards, unless staged says what the cohort has. says is in a warning or the error.
		want, staged, says string
		refused            codes.Code
	}{
		"later objects stay":        {steps: []string{routes("a/2", "b/2"), routes("c/3")}, revision: 2, want: "a/1 c/3"},
		"a deletion":                {steps: []string{"-route/a"}, revision: 2, want: "a/1"},
		"the first revision":        {revision: 1},
		"partly undone":             {steps: []string{routes("a/2", "b/2"), routes("a/1")}, revision: 2, want: "a/1"},
		"edited since":              {steps: []string{routes("a/2", "b/2"), routes("a/3")}, revision: 2, refused: codes.FailedPrecondition, says: "route/a was written in revision 3"},
		"deleted since":             {steps: []string{routes("a/2"), "-route/a"}, revision: 2, refused: codes.FailedPrecondition, says: "route/a was deleted"},
		"a refreshed secret":        {steps: []string{secret, "refresh one", "refresh two"}, revision: 2, want: "a/1"},
		"only a secret":             {steps: []string{secret, "refresh one"}, revision: 3, refused: codes.FailedPrecondition, says: "edited no object"},
		"a later route of it":       {steps: []string{service, "routes: [{id: b, uri: /b, service_id: s}]"}, revision: 2, refused: codes.FailedPrecondition, says: "route/b was written"},
		"a later reference":         {steps: []string{"upstreams: [{id: u, nodes: []}]", "routes: [{id: b, uri: /b, upstream_id: u}]"}, revision: 2, refused: codes.InvalidArgument, says: "still referenced"},
		"a route that only moved":   {steps: []string{service + ", routes: [{id: a, uri: /2, service_id: s}]"}, revision: 2, want: "a/1"},
		"a revoked consumer":        {steps: []string{"consumers: [{username: c}]", "-consumer/c " + routes("a/3")}, revision: 3, want: "a/1", says: "consumer/c: is not changed back"},
		"a group with members":      {steps: []string{"consumer_groups: [{id: cg}], consumers: [{username: c, group_id: cg}], " + routes("a/2")}, revision: 2, want: "c cg a/1", says: "consumers belong to it"},
		"a rollback":                {steps: []string{routes("a/2"), "rollback"}, revision: 3, want: "a/2"},
		"a level":                   {steps: []string{"level"}, revision: 2, refused: codes.FailedPrecondition, says: "it only upgraded the group"},
		"a future revision":         {revision: 2, refused: codes.InvalidArgument, says: "does not exist"},
		"a finished rollout":        {steps: []string{"start " + routes("a/2"), routes("c/3"), "finish"}, revision: 2, want: "a/1 c/3"},
		"the end of a rollout":      {steps: []string{"start " + routes("a/2"), "finish"}, revision: 3, refused: codes.FailedPrecondition, says: "those of revision 2"},
		"a replacement":             {steps: []string{"start " + routes("a/2", "b/2"), "start " + routes("a/3"), "finish"}, revision: 3, want: "a/1", says: "both are undone"},
		"a replaced rollout":        {steps: []string{"start " + routes("a/2", "b/2"), "start " + routes("a/3"), "finish"}, revision: 2, want: "a/1", says: "both are undone"},
		"the running rollout":       {steps: []string{"start " + routes("a/2"), routes("c/3")}, revision: 2, want: "a/1 c/3", says: "aborts it"},
		"an aborted one, repeated":  {steps: []string{"start " + routes("a/2"), "abort", routes("a/2")}, revision: 2, want: "a/2", says: "did not finish"},
		"an abort":                  {steps: []string{"start " + routes("a/2"), "abort"}, revision: 3, refused: codes.FailedPrecondition, says: "the end of rollout 2"},
		"a change with an abort":    {steps: []string{"start " + routes("a/2", "b/2"), "abort " + routes("a/3")}, revision: 3, want: "a/1"},
		"beside a rollout":          {steps: []string{routes("b/2"), "start " + routes("a/3")}, revision: 2, want: "a/1", staged: "a/3"},
		"what a rollout changes":    {steps: []string{routes("a/2"), "start " + routes("a/3")}, revision: 2, refused: codes.FailedPrecondition, says: "staged in rollout 3"},
		"undone only in the cohort": {steps: []string{routes("a/2"), "start " + routes("a/1")}, revision: 2, refused: codes.FailedPrecondition, says: "staged in rollout 3"},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(t, routes("a/1"))
			for _, text := range c.steps {
				h.step(text)
			}
			before := h.current()
			dry, dryErr := h.revert(editorKey, &musterv1.RevertRequest{Revision: c.revision, DryRun: true})
			if h.current() != before || status.Code(dryErr) != c.refused {
				t.Fatalf("the dry run: %v", dryErr)
			}
			resp, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: c.revision, Changes: dry.GetChanges()})
			if said := fmt.Sprint(warningTexts(resp.GetWarnings()), err); status.Code(err) != c.refused || !strings.Contains(said, c.says) {
				t.Fatalf("says %q, want %s with %q", said, c.refused, c.says)
			}
			after := h.current()
			if err != nil {
				if after != before {
					t.Error("a refused revert changed the group")
				}
				return
			}
			if c.staged == "" {
				c.staged = c.want
			}
			if stable, cohort := uris(after.Stable().View()), uris(after.View()); stable != c.want || cohort != c.staged {
				t.Errorf("the group has %q, and its cohort %q", stable, cohort)
			}
			if _, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: c.revision}); err != nil || h.current() != after {
				t.Errorf("the repetition: %v, at r%d", err, h.current().Revision())
			}
		})
	}
}

func TestRevert_KeepsAValidCertificate(t *testing.T) {
	pairs := map[string]testcert.Pair{"old": testcert.New(t, -time.Hour, "me", "a.test", "b.test"), "new": testcert.New(t, time.Hour, "me", "a.test", "b.test")}
	ssl := func(id, pair, snis string) string {
		return fmt.Sprintf("ssls: [{id: %s, %s, snis: [%s]}]", id, pairs[pair].Fields(""), snis)
	}
	upstream := func(id, pair string) string {
		return fmt.Sprintf("upstreams: [{id: %s, nodes: [], scheme: https, tls: {%s}}]", id, pairs[pair].Fields("client_"))
	}
	for _, c := range []struct{ earlier, later, want, says string }{
		{ssl("s", "old", "a.test"), ssl("s", "new", "a.test"), "ssl/s=new", "is not changed back"},
		{ssl("s", "old", "a.test"), ssl("s", "new", "a.test, b.test"), "ssl/s=new", "stays as it is today"},
		{ssl("s", "old", "a.test"), "-ssl/s " + ssl("t", "new", "a.test, b.test"), "ssl/t=new", "stays deleted"},
		{upstream("u", "old"), "-upstream/u " + upstream("v", "new"), "upstream/u=new", "gets the current certificate and key of upstream/v"},
	} {
		h, says := history(t, c.earlier, c.later), c.says
		resp, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2})
		if got := h.presents(pairs); err != nil || got != c.want || !strings.Contains(warningTexts(resp.GetWarnings()), says) {
			t.Errorf("%s: has %s after %v, %v", says, got, resp.GetWarnings(), err)
		}
		if again, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2}); err != nil || again.GetRevision() != resp.GetRevision() {
			t.Errorf("%s: the repetition: %v, %v", says, again, err)
		}
	}
}

// The group has dropped the secrets of the expired certificate.
func TestRevert_CanBeRepeatedWhenTheExpiredCertificateIsASecret(t *testing.T) {
	pairs := map[string]testcert.Pair{"old": testcert.New(t, -time.Hour, "me", "a.test", "b.test"), "new": testcert.New(t, time.Hour, "me", "a.test", "b.test")}
	secrets := secretsIn{"$env://CERT": pairs["old"].Cert, "$env://KEY": pairs["old"].Key}
	h := history(t)
	h.svc.cfg.Secrets = secrets
	h.stored(&musterv1.CommitCommand{Changes: changesOf(t, `ssls: [{id: s, cert: "$env://CERT", key: "$env://KEY", snis: [a.test]}]`), Secrets: secrets})
	h.step(fmt.Sprintf("ssls: [{id: s, %s, snis: [a.test], desc: later}]", pairs["new"].Fields("")))
	for _, attempt := range []string{"first", "second"} {
		resp, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2})
		if got := h.presents(pairs); err != nil || resp.GetRevision() != 3 || got != "ssl/s=new" {
			t.Errorf("the %s revert: revision %d with %s, %v", attempt, resp.GetRevision(), got, err)
		}
	}
}

func TestRevert_IsAuthorizedByTheListedChanges(t *testing.T) {
	h := history(t, routes("a/1"), routes("a/2", "b/2"), "upstreams: [{id: u, nodes: []}], "+routes("c/3"))
	grant := func(rules ...*musterv1.Rule) *musterv1.Grant {
		return &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, Groups: []string{"g"}, Rules: rules}
	}
	write, remove := &musterv1.Rule{Verb: "write", Kind: "route"}, &musterv1.Rule{Verb: "delete", Kind: "route"}
	h.storeKey("writer", grant(write))
	h.storeKey("pipeline", grant(write, remove))
	listed := func(revision uint64) []*musterv1.ResourceChange {
		dry, err := h.revert("writer", &musterv1.RevertRequest{Revision: revision, DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		return dry.GetChanges()
	}
	second, third := listed(2), listed(3)
	asWrites := []*musterv1.ResourceChange{second[0], {Key: second[1].GetKey(), Result: musterv1.ChangeResult_CHANGE_RESULT_UPDATED}}
	h.step("start " + routes("d/4"))
	for _, c := range []struct {
		name, key string
		req       *musterv1.RevertRequest
		want      codes.Code
	}{
		{"a viewer's dry run", viewerKey, &musterv1.RevertRequest{Revision: 2, DryRun: true}, codes.PermissionDenied},
		{"no list", "pipeline", &musterv1.RevertRequest{Revision: 2}, codes.PermissionDenied},
		{"another verb", "writer", &musterv1.RevertRequest{Revision: 2, Changes: second}, codes.PermissionDenied},
		{"a deletion listed as a write", "writer", &musterv1.RevertRequest{Revision: 2, Changes: asWrites}, codes.FailedPrecondition},
		{"another kind", "pipeline", &musterv1.RevertRequest{Revision: 3, Changes: third}, codes.PermissionDenied},
		{"a short list", "pipeline", &musterv1.RevertRequest{Revision: 3, Changes: third[:1]}, codes.FailedPrecondition},
		{"another author's rollout", "pipeline", &musterv1.RevertRequest{Revision: 4, DryRun: true}, codes.FailedPrecondition},
		{"its own kinds", "pipeline", &musterv1.RevertRequest{Revision: 2, Changes: second}, codes.OK},
	} {
		if _, err := h.revert(c.key, c.req); status.Code(err) != c.want {
			t.Errorf("%s: %v, want %s", c.name, err, c.want)
		}
	}
}

func TestRevert_NeedsTheOwnerAlsoThroughAFollower(t *testing.T) {
	leader, follower := history(t, "routes: [{id: a, uri: /a, upstream: {nodes: []}, labels: {muster/owner: platform}}]"), newHarness(t)
	follower.store.st, follower.store.follower = leader.store.State(), true
	follower.toLeader = func(ctx context.Context, req *musterv1.WriteRequest) (*musterv1.WriteResponse, error) {
		return leader.svc.CommitForwarded(ctx, req)
	}
	_, err := follower.revert(editorKey, &musterv1.RevertRequest{Revision: 1})
	if violationsIn(err)["route/a"] == nil {
		t.Errorf("without the owner: %v", err)
	}
	if _, err := follower.revert(editorKey, &musterv1.RevertRequest{Revision: 1, Owner: "platform"}); err != nil || leader.current().View().Len() != 0 {
		t.Errorf("with the owner: %v", err)
	}
	if info, _ := leader.current().RevisionInfo(2); info.GetAuthor() != "ed" || info.GetMessage() != "revert r1" {
		t.Errorf("the history has %v", info)
	}
}

func TestRevert_NeedsTheRevision(t *testing.T) {
	h := history(t, routes("a/1"), routes("b/2"), routes("c/3"))
	if _, err := h.admin.UpdateGroup(h.as(adminKey), &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: "g", HistoryLimit: 1}}); err != nil {
		t.Fatal(err)
	}
	_, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2})
	wantCode(t, err, codes.OutOfRange, ReasonRevisionNotKept)
	if _, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 3, DryRun: true}); err != nil {
		t.Errorf("the oldest kept revision: %v", err)
	}
}
