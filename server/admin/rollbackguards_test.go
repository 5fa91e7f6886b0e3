package admin

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// wantObjects fails unless group g has exactly the objects of a text.
func (h *harness) wantObjects(text string) {
	h.t.Helper()
	view, want := h.current().View(), changesOf(h.t, text)
	for _, c := range want {
		e, _ := view.Get(resource.KeyOf(c.GetPut()))
		if diff := resource.DiffFields(resourceOf(e), c.GetPut()); len(diff) > 0 {
			h.t.Errorf("%s differs: %v", resource.KeyOf(c.GetPut()), diff)
		}
	}
	if view.Len() != len(want) {
		h.t.Errorf("the group has %d objects, want %d", view.Len(), len(want))
	}
}

func guardedRoute(id, plugins string) string {
	return fmt.Sprintf("routes: [{id: %s, uri: /a, plugins: {%s}}]", id, plugins)
}

func TestRollback_KeepsTodaysCredentials(t *testing.T) {
	leaked, fresh := testcert.New(t, time.Hour, "me", "a.test", "b.test"), testcert.New(t, time.Hour, "me", "a.test", "b.test")
	ann := func(key string) string {
		return "consumers: [{username: ann, credentials: [{id: k, name: k, type: key-auth, config: {key: " + key + "}}]}]"
	}
	tier := func(desc string) string {
		return "consumer_groups: [{id: " + desc + "}], consumers: [{username: bob, group_id: " + desc + "}]"
	}
	ssl := func(id string, pair testcert.Pair, fields string) string {
		return fmt.Sprintf("ssls: [{id: %s, %s, %s}]", id, pair.Fields(""), fields)
	}
	ca := func(pair testcert.Pair) string { return fmt.Sprintf("snis: [a.test], client: {ca: %q}", pair.Cert) }
	upstream := func(desc, tls string) string {
		return "upstreams: [{id: u, desc: " + desc + ", nodes: [], scheme: https, tls: {" + tls + "}}]"
	}
	users := func(realm, list string) string {
		return guardedRoute("r", "htpasswd-auth: {realm: "+realm+", users: ["+list+"]}")
	}
	login := func(fields string) string { return guardedRoute("r", "openid-connect: {"+fields+"}") }
	token := func(desc, value string) string {
		return "routes: [{id: r, desc: " + desc + ", uri: /, vars: [[http_x_token, '==', " + value + "]]}]"
	}
	const a, al, bo = "snis: [a.test]", "{username: al, hash: one}", "{username: bo, hash: two}"
	for name, c := range map[string]struct{ earlier, later, want, warning string }{
		"a replaced key":     {ann("leaked"), ann("fresh"), ann("fresh"), "credential/ann/k: stays as it is today"},
		"a revoked key":      {ann("leaked"), "-credential/ann/k", "consumers: [{username: ann}]", "credential/ann/k: stays deleted"},
		"a new consumer":     {"upstreams: [{id: u, nodes: []}]", ann("k"), "upstreams: [{id: u, nodes: []}], " + ann("k"), "consumer/ann: stays as it is today; credential/ann/k: stays as it is today"},
		"another tier":       {tier("gold"), "-consumer_group/gold " + tier("free"), tier("free"), "consumer/bob: stays as it is today; consumer_group/free: stays as it is today; consumer_group/gold: stays deleted"},
		"a private key":      {ssl("s", leaked, a+", desc: good"), ssl("s", fresh, a+", desc: bad"), ssl("s", fresh, a+", desc: good"), "ssl/s: keeps today's cert and key"},
		"other names":        {ssl("s", leaked, a), ssl("s", fresh, "snis: [b.test]"), ssl("s", fresh, "snis: [b.test]"), "ssl/s: stays as it is today"},
		"a renamed ssl":      {ssl("s", leaked, a), "-ssl/s " + ssl("t", fresh, a), ssl("t", fresh, a), "ssl/s: stays deleted; ssl/t: stays as it is today"},
		"a disabled ssl":     {ssl("s", leaked, a), ssl("s", leaked, a+", status: 0"), ssl("s", leaked, a+", status: 0"), "ssl/s: stays as it is today"},
		"the same key":       {ssl("s", fresh, a), ssl("s", fresh, "snis: [b.test]"), ssl("s", fresh, a), ""},
		"a client CA":        {ssl("s", fresh, ca(leaked)), ssl("s", fresh, ca(fresh)), ssl("s", fresh, ca(fresh)), "ssl/s: keeps today's client.ca"},
		"a new client CA":    {ssl("s", fresh, a), ssl("s", fresh, ca(fresh)), ssl("s", fresh, ca(fresh)), "ssl/s: keeps today's client.ca"},
		"a lost client CA":   {ssl("s", fresh, ca(fresh)), ssl("s", fresh, a), ssl("s", fresh, ca(fresh)), ""},
		"an upstream's key":  {upstream("good", leaked.Fields("client_")), upstream("bad", fresh.Fields("client_")), upstream("good", fresh.Fields("client_")), "upstream/u: keeps today's tls.client_cert and key"},
		"a removed user":     {users("good", al+", "+bo), users("bad", al), users("good", al), "route/r: keeps today's plugins.htpasswd-auth.users"},
		"a new user":         {users("good", al), users("bad", al+", "+bo), users("good", al+", "+bo), "route/r: keeps today's plugins.htpasswd-auth.users"},
		"the same passwords": {users("good", al), users("bad", al), users("good", al), ""},
		"a lost guard":       {users("good", al), guardedRoute("r", ""), users("good", al), ""},
		"a client's secret":  {login("client_secret: old, scope: good"), login("client_secret: new, scope: bad"), login("client_secret: new, scope: good"), "route/r: keeps today's plugins.openid-connect.client_secret"},
		"another client":     {login("client_id: a, client_secret: old"), login("client_id: b, client_secret: new"), login("client_id: b, client_secret: new"), "route/r: keeps today's plugins.openid-connect"},
		"a token in vars":    {token("good", "old"), token("bad", "new"), token("good", "new"), "route/r: keeps today's vars"},
		"an upstream's other ssl": {
			ssl("s", leaked, "type: client") + ", " + upstream("good", "client_cert_id: s"), "-ssl/s " + ssl("t", fresh, "type: client") + ", " + upstream("bad", "client_cert_id: t"),
			ssl("t", fresh, "type: client") + ", " + upstream("good", "client_cert_id: t"), "ssl/s: stays deleted; ssl/t: stays as it is today; upstream/u: keeps today's tls.client_cert and key",
		},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(t, c.earlier, c.later, "upstreams: [{id: bad, nodes: []}]")
			resp, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
			if got := warningTexts(resp.GetWarnings()); err != nil || got != c.warning {
				t.Errorf("%v %v\nwarnings: %s\nwant      %s", err, violationsIn(err), got, c.warning)
			}
			h.wantObjects(c.want)
			if _, err := h.rollBack(); err != nil {
				t.Fatal(err)
			}
			h.wantObjects(c.earlier)
		})
	}

	t.Run("a rollout is aborted", func(t *testing.T) {
		h := history(t, users("good", al), users("bad", bo))
		h.stored(starting(changesOf(t, users("staged", bo+", "+al))...))
		if _, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1}); err != nil || h.current().Rollout() != nil {
			t.Fatalf("%v; the rollout is %v", err, h.current().Rollout())
		}
		h.wantObjects(users("good", bo))
	})
	t.Run("a needed ssl stays deleted", func(t *testing.T) {
		h := history(t, ssl("s", leaked, "type: client")+", "+upstream("d", "client_cert_id: s"), "-upstream/u -ssl/s")
		_, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
		wantText(t, errors.New(fmt.Sprint(violationsIn(err))), "does not exist", "--with-credentials")
	})
	t.Run("beside a leader of the previous release", func(t *testing.T) {
		h := history(t, ann("leaked"), ann("fresh"), "upstreams: [{id: bad, nodes: []}]")
		h.store.follower = true
		h.svc.cfg.CheckServers = func(context.Context, release.Number) error { return errors.New("one is older") }
		h.store.before = func(*fakeStore) { h.stored(&musterv1.CommitCommand{Changes: changesOf(t, ann("fresher"))}) }
		if _, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1}); err != nil || len(h.asked) > 0 {
			t.Fatalf("%v; forwarded: %v", err, h.asked)
		}
		h.wantObjects(ann("fresher"))
	})
}

func TestRollback_LiftsAGuardOnlyOnRequest(t *testing.T) {
	ban := func(list string) string { return "global_rules: {ip-restriction: {blacklist: [" + list + "]}}" }
	only := func(list string) string { return guardedRoute("r", "ip-restriction: {whitelist: ["+list+"]}") }
	password := func(id, hash string) string {
		return guardedRoute(id, "htpasswd-auth: {users: [{username: al, hash: "+hash+"}]}")
	}
	open, blocks := guardedRoute("r", ""), "uri-blocker: {block_rules: [x]}"
	for name, c := range map[string]struct{ earlier, later, lifted string }{
		"a guard":              {open, guardedRoute("r", "key-auth: {}"), "route/r: is no longer restricted by key-auth"},
		"a first ban":          {open, ban("10.0.0.1"), "global_rule/ip-restriction: no longer restricts all routes by ip-restriction"},
		"a further ban":        {ban("10.0.0.1"), ban("10.0.0.1, 10.0.0.2"), "global_rule/ip-restriction: admits requests that are now refused by ip-restriction"},
		"a ban comes back":     {ban("10.0.0.1, 10.0.0.2"), ban("10.0.0.1"), ""},
		"a ban has moved":      {ban("10.0.0.1") + ", " + open, "-global_rule/ip-restriction " + guardedRoute("r", "ip-restriction: {blacklist: [10.0.0.1]}"), ""},
		"beside a global ban":  {ban("10.0.0.1") + ", " + open, guardedRoute("r", "ip-restriction: {blacklist: [10.0.0.2]}"), "route/r: admits requests that are now refused by ip-restriction"},
		"a shorter allow list": {only("10.0.0.1, 10.0.0.2"), only("10.0.0.1"), "route/r: admits requests that are now refused by ip-restriction"},
		"a longer allow list":  {only("10.0.0.1"), only("10.0.0.1, 10.0.0.2"), ""},
		"an optional guard":    {guardedRoute("r", "key-auth: {anonymous_consumer: guest}"), guardedRoute("r", "key-auth: {}"), "route/r: admits requests that are now refused by key-auth"},
		"a renamed route":      {guardedRoute("r", blocks), "-route/r " + guardedRoute("s", "uri-blocker: {block_rules: [x, z]}"), "route/r: admits requests that are now refused by uri-blocker"},
		"a renamed password":   {password("r", "leaked"), "-route/r " + password("s", "fresh"), "route/r.plugins.htpasswd-auth: an earlier password comes back, and works again"},
		"the same password":    {password("r", "same"), "-route/r " + password("s", "same"), ""},
		"a deleted route":      {guardedRoute("r", "key-auth: {}"), "-route/r", ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(t, c.earlier, c.later)
			dry, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, DryRun: true})
			if got := warningTexts(dry.GetLiftedGuards()); err != nil || got != c.lifted {
				t.Fatalf("%v\nlifted: %s\nwant    %s", err, got, c.lifted)
			}
			if c.lifted != "" {
				_, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1})
				wantCode(t, err, codes.FailedPrecondition, ReasonLiftsGuards)
			}
			if _, err := h.admin.Rollback(h.as(editorKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, LiftGuards: c.lifted != ""}); err != nil {
				t.Fatal(err)
			}
			h.wantObjects(c.earlier)
		})
	}
}
