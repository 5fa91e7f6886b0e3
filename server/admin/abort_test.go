package admin

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/steering"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

const keptRemedy = "muster rollback --to r1 --with-credentials"

// waysToUndo undo a change after revision 1 in each way but a rollback, and return what the user is told.
func waysToUndo() map[string]func(h *harness, change string) (string, error) {
	ending := func(end func(h *harness) error) func(*harness, string) (string, error) {
		return func(h *harness, change string) (string, error) {
			h.step("start " + change)
			err := end(h)
			for r := range h.current().EndedRollouts() {
				return r.GetReason(), err
			}
			return "", errors.Join(err, errors.New("the rollout is still running"))
		}
	}
	return map[string]func(*harness, string) (string, error){
		"a gate": ending(func(h *harness) error {
			revert := &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, Id: 2}
			err := h.svc.TransitionRollout(h.as(adminKey), "g", revert, strings.Repeat("e", state.MaxMessage))
			if !slices.ContainsFunc(slices.Collect(h.current().Revisions()), steering.Reverted) {
				h.t.Error("no revision counts as a revert")
			}
			return err
		}),
		"an abort": ending(func(h *harness) error {
			_, err := h.svc.ChangeRollout(h.as(adminKey), &musterv1.ChangeRolloutRequest{Group: "g", Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT})
			return err
		}),
		"an urgent write": ending(func(h *harness) error {
			_, err := h.admin.Commit(h.as(adminKey), &musterv1.CommitRequest{Group: "g", Now: true, Changes: changesOf(h.t, "-upstream/extra")})
			return err
		}),
		"a revert": func(h *harness, change string) (string, error) {
			h.step(change)
			resp, err := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2})
			if again, _ := h.revert(editorKey, &musterv1.RevertRequest{Revision: 2}); err == nil && again.GetRevision() != resp.GetRevision() {
				h.t.Errorf("the repetition: %v", again)
			}
			return warningTexts(resp.GetWarnings()), err
		},
	}
}

func TestUndoing_BringsNoRevokedCredentialBack(t *testing.T) {
	leaked, fresh := testcert.New(t, time.Hour, "me", "a.test"), testcert.New(t, time.Hour, "me", "a.test")
	ssl := func(id string, pair testcert.Pair, fields string) string {
		return fmt.Sprintf("ssls: [{id: %s, %s, %s}]", id, pair.Fields(""), fields)
	}
	ca := func(desc string, pair testcert.Pair) string {
		return ssl("s", fresh, fmt.Sprintf("desc: %s, snis: [a.test], client: {ca: %q}", desc, pair.Cert))
	}
	users := func(realm, list string) string {
		return guardedRoute("r", "htpasswd-auth: {realm: "+realm+", users: ["+list+"]}")
	}
	provider := func(name string) string {
		return guardedRoute("r", "openid-connect: {bearer_only: true, client_id: c, client_secret: "+name+`, discovery: "https://`+name+`.test/.well-known/openid-configuration"}`)
	}
	const a, old, al, bo = "snis: [a.test]", "{username: al, hash: leaked}", "{username: al, hash: one}", "{username: bo, hash: two}"
	// says is empty if all goes back.
	for name, c := range map[string]struct{ earlier, later, want, says string }{
		"a password":      {users("good", old), users("bad", al), users("good", al), "keeps today's plugins.htpasswd-auth.users"},
		"a removed user":  {users("good", al+", "+bo), users("bad", al), users("good", al), "keeps today's plugins.htpasswd-auth.users"},
		"a client CA":     {ca("good", leaked), ca("bad", fresh), ca("good", fresh), "keeps today's client.ca"},
		"a private key":   {ssl("s", leaked, a+", desc: good"), ssl("s", fresh, a+", desc: bad"), ssl("s", fresh, a+", desc: good"), "keeps today's cert and key"},
		"a deleted ssl":   {ssl("s", leaked, a) + ", " + routes("a/good"), "-ssl/s " + routes("a/bad"), routes("a/good"), "stays deleted"},
		"a renamed ssl":   {ssl("s", leaked, a), "-ssl/s " + ssl("t", fresh, a), ssl("t", fresh, a), "stays deleted"},
		"a disabled ssl":  {ssl("s", leaked, a), ssl("s", leaked, a+", status: 0"), ssl("s", leaked, a+", status: 0"), "stays as it is today"},
		"a new user":      {users("good", al), users("bad", al+", "+bo), users("good", al), ""},
		"a new client CA": {ssl("s", fresh, a), ca("bad", fresh), ssl("s", fresh, a), ""},
		"a new ssl":       {routes("a/good"), ssl("s", fresh, a), routes("a/good"), ""},
		"a new client CA beside a password": {
			ssl("s", fresh, a) + ", " + users("good", old), ca("bad", fresh) + ", " + users("bad", al),
			ssl("s", fresh, a) + ", " + users("good", al), "keeps today's plugins.htpasswd-auth.users",
		},
		"another provider": {provider("old"), provider("new"), provider("old"), ""},
		"a consumer group": {
			"consumer_groups: [{id: c, desc: good}], " + users("good", old), "consumer_groups: [{id: c, desc: bad}], " + users("bad", al),
			"consumer_groups: [{id: c, desc: good}], " + users("good", al), "keeps today's plugins.htpasswd-auth.users",
		},
	} {
		for way, undo := range waysToUndo() {
			t.Run(name+"/"+way, func(t *testing.T) {
				h := history(t, c.earlier+", upstreams: [{id: extra, nodes: []}]")
				said, err := undo(h, c.later)
				if err != nil || !strings.Contains(said, c.says) || strings.Contains(said, keptRemedy) != (c.says != "") {
					t.Errorf("%v %v: says %q", err, violationsIn(err), said)
				}
				want := c.want
				if way != "an urgent write" {
					want += ", upstreams: [{id: extra, nodes: []}]"
				}
				h.wantObjects(want)
				if _, err := h.rollBack(); err != nil {
					t.Fatal(err)
				}
				h.wantObjects(c.earlier + ", upstreams: [{id: extra, nodes: []}]")
			})
		}
	}

	needing := ssl("s", leaked, "type: client") + ", upstreams: [{id: u, nodes: [], scheme: https, tls: {client_cert_id: s}}], "
	t.Run("an abort restores an ssl that is needed", func(t *testing.T) {
		h := history(t, needing+users("good", old))
		if said, err := waysToUndo()["a gate"](h, "-upstream/u -ssl/s "+users("bad", al)); err != nil || !strings.Contains(said, "ssl/s comes back with its key") {
			t.Errorf("%v: says %q", err, said)
		}
		h.wantObjects(needing + users("good", al))
	})
	t.Run("a revert that needs it is refused", func(t *testing.T) {
		_, err := waysToUndo()["a revert"](history(t, needing+users("good", al)), "-upstream/u -ssl/s")
		wantText(t, errors.New(fmt.Sprint(violationsIn(err))), "does not exist", keptRemedy)
	})
	t.Run("a rollback waits for the abort", func(t *testing.T) {
		h := history(t, users("good", old))
		h.step("start " + users("bad", al))
		_, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
		wantText(t, err, "rollout 2 replaces credentials (route/r); abort it first")
	})
}
