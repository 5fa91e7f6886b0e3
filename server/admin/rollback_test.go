package admin

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/certificate"
	"github.com/musterhq/muster/internal/testcert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// history returns a harness whose group g has a revision for each text. They are not validated, so they may have expired.
func history(t *testing.T, texts ...string) *harness {
	t.Helper()
	h := newHarness(t)
	h.svc.cfg.Plugins = nil
	h.group("g")
	for _, text := range texts {
		h.stored(&musterv1.CommitCommand{Changes: changesOf(t, text)})
	}
	return h
}

// rollBack returns the warnings of a rollback to revision 1 with its credentials, without times. Its dry run must have the same result.
func (h *harness) rollBack() (string, error) {
	h.t.Helper()
	dry, dryErr := h.admin.Rollback(h.as(adminKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, WithCredentials: true, LiftGuards: true, DryRun: true})
	resp, err := h.admin.Rollback(h.as(adminKey), &musterv1.RollbackRequest{Group: "g", ToRevision: 1, WithCredentials: true, LiftGuards: true})
	got := warningTexts(resp.GetWarnings())
	if said := warningTexts(dry.GetWarnings()); said != got || status.Code(dryErr) != status.Code(err) {
		h.t.Errorf("the dry run says %q, %v; the rollback %q, %v", said, dryErr, got, err)
	}
	return got, err
}

func warningTexts(warnings []*musterv1.Warning) string {
	var texts []string
	for _, w := range warnings {
		texts = append(texts, w.GetField()+": "+regexp.MustCompile(` at \S+Z`).ReplaceAllString(w.GetMessage(), ""))
	}
	return strings.Join(texts, "; ")
}

// presents lists the objects with certificates, and the names of the pairs that they have.
func (h *harness) presents(pairs map[string]testcert.Pair) string {
	var found []string
	for e := range h.current().View().Entries() {
		for _, slot := range certificate.Slots(e.Served()) {
			for name, p := range pairs {
				if i := slices.Index(slot.Certs(), p.Cert); i >= 0 && slot.Keys()[i] == p.Key {
					found = append(found, e.Key.String()+"="+name)
				}
			}
		}
	}
	slices.Sort(found)
	return strings.Join(found, " ")
}

func TestRollback_NeverReplacesAValidCertificateWithAnExpiredOne(t *testing.T) {
	pairs := map[string]testcert.Pair{
		"old": testcert.New(t, -time.Hour, "me", "a.test", "b.test"), "older": testcert.New(t, -2*time.Hour, "me", "a.test", "b.test"),
		"new": testcert.New(t, time.Hour, "me", "a.test", "b.test"), "fine": testcert.New(t, time.Hour, "me", "a.test", "b.test"),
		"a": testcert.New(t, time.Hour, "a", "a.test"), "b": testcert.New(t, time.Hour, "b", "b.test"),
		"wild": testcert.New(t, time.Hour, "wild", "*.test"), "placeholder": testcert.New(t, -time.Hour, "placeholder"),
	}
	ssl := func(id, pair, fields string) string {
		return fmt.Sprintf("{id: %s, %s, %s}", id, pairs[pair].Fields(""), fields)
	}
	ssls := func(all ...string) string { return "ssls: [" + strings.Join(all, ", ") + "]" }
	tls := func(pair string) string {
		return "nodes: [], scheme: https, tls: {" + pairs[pair].Fields("client_") + "}"
	}
	byID := func(id string) string {
		return ", upstreams: [{id: u, nodes: [], scheme: https, tls: {client_cert_id: " + id + "}}]"
	}
	listener := func(id string) string {
		return ", listeners: [{id: l, port: 8443, protocol: https, ssl_ids: [" + id + "]}]"
	}
	const (
		a, ab, client = "snis: [a.test]", "snis: [a.test, b.test]", "type: client"
		keeps         = ": keeps the current certificate and key, because the earlier certificate expired"
		gets          = ": gets the current certificate and key of "
		back          = ": an earlier certificate and its key come back"
	)
	for name, c := range map[string]struct{ earlier, later, want, warning string }{
		"a renewal":                      {ssls(ssl("s", "old", a)), ssls(ssl("s", "new", a)), "ssl/s=new", "ssl/s.cert" + keeps},
		"the earlier one is valid":       {ssls(ssl("s", "fine", a)), ssls(ssl("s", "new", a)), "ssl/s=fine", "ssl/s.cert" + back},
		"both have expired":              {ssls(ssl("s", "older", a)), ssls(ssl("s", "old", a)), "ssl/s=older", "ssl/s.cert: a certificate expired; ssl/s.cert" + back},
		"it replaces nothing":            {ssls(ssl("s", "old", a)), "-ssl/s", "ssl/s=old", "ssl/s.cert: a certificate expired; ssl/s.cert" + back},
		"a second one has expired":       {ssls(ssl("s", "fine", fmt.Sprintf("%s, certs: [%q], keys: [%q]", a, pairs["old"].Cert, pairs["old"].Key))), ssls(ssl("s", "new", a)), "ssl/s=new", "ssl/s.cert" + keeps},
		"a name was dropped":             {ssls(ssl("s", "old", ab)), ssls(ssl("s", "a", a)), "ssl/s=a", "ssl/s.snis: no certificate covers b.test"},
		"the id has changed":             {ssls(ssl("s", "old", a)), "-ssl/s " + ssls(ssl("t", "new", ab)), "ssl/s=new", "ssl/s.cert" + gets + "ssl/t"},
		"a wildcard took over":           {ssls(ssl("s", "old", a), ssl("w", "wild", "snis: ['*.test']")), "-ssl/s", "ssl/s=wild ssl/w=wild", "ssl/s.cert" + gets + "ssl/w"},
		"the default is for others":      {ssls(ssl("s", "old", a), ssl("d", "b", "snis: ['*']")), "-ssl/s", "ssl/d=b ssl/s=old", "ssl/s.cert: a certificate expired"},
		"an expired placeholder":         {ssls(ssl("d", "placeholder", "snis: ['*']")), ssls(ssl("s", "a", a)), "ssl/d=placeholder", ""},
		"a listener has another ssl":     {ssls(ssl("s", "old", "type: listener")) + listener("s"), ssls(ssl("t", "new", "type: listener")) + listener("t"), "ssl/s=new", "ssl/s.cert" + gets + "ssl/t"},
		"an upstream":                    {"upstreams: [{id: u, " + tls("old") + "}]", "upstreams: [{id: u, " + tls("a") + "}]", "upstream/u=a", "upstream/u.tls.client_cert" + keeps},
		"in a route":                     {"routes: [{id: r, uri: /, upstream: {" + tls("old") + "}}]", "routes: [{id: r, uri: /, upstream: {" + tls("a") + "}}]", "route/r=a", "route/r.upstream.tls.client_cert" + keeps},
		"in a reordered list":            {"services: [{id: s, upstreams: [{id: x, " + tls("old") + "}]}]", "services: [{id: s, upstreams: [{id: y, " + tls("b") + "}, {id: x, " + tls("a") + "}]}]", "service/s=a", "service/s.upstreams[0].tls.client_cert" + keeps},
		"a renamed upstream":             {"upstreams: [{id: u, " + tls("old") + "}]", "-upstream/u upstreams: [{id: v, " + tls("new") + "}]", "upstream/u=new", "upstream/u.tls.client_cert" + gets + "upstream/v"},
		"another client's upstream":      {"upstreams: [{id: u, " + tls("old") + "}]", "-upstream/u upstreams: [{id: v, " + tls("a") + "}]", "upstream/u=old", "upstream/u.tls.client_cert: a certificate expired"},
		"an ssl of type client":          {ssls(ssl("s", "old", client)) + byID("s"), ssls(ssl("s", "new", client)) + strings.Replace(byID("s"), "id: u", "id: u, desc: d", 1), "ssl/s=new", "ssl/s.cert" + keeps},
		"it was kept beside the new one": {ssls(ssl("s", "old", a)), ssls(ssl("s", "new", fmt.Sprintf("%s, certs: [%q], keys: [%q]", a, pairs["old"].Cert, pairs["old"].Key))), "ssl/s=new ssl/s=old", "ssl/s.cert" + keeps},
		"it was disabled":                {ssls(ssl("s", "fine", a)), ssls(ssl("s", "fine", a+", status: 0")), "ssl/s=fine", "ssl/s.cert" + back},
		"a route goes back to an upstream": {
			"upstreams: [{id: u, " + tls("old") + "}], routes: [{id: r, uri: /, upstream_id: u}]", "upstreams: [{id: v, " + tls("new") + "}], routes: [{id: r, uri: /, upstream_id: v}]",
			"upstream/u=new", "upstream/u.tls.client_cert" + gets + "upstream/v",
		},
		"a reference to a second ssl": {ssls(ssl("s", "old", client)) + byID("s"), ssls(ssl("t", "new", client)) + byID("t"), "ssl/s=old upstream/u=new", "upstream/u.tls.client_cert" + gets + "ssl/t"},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(t, c.earlier, c.later, "upstreams: [{id: bad, nodes: []}]")
			warnings, err := h.rollBack()
			if err != nil {
				t.Fatal(err, violationsIn(err))
			}
			if got := h.presents(pairs); got != c.want || !strings.HasPrefix(warnings, c.warning) || (strings.Contains(warnings, back) && !strings.Contains(c.want, "=old") && !strings.Contains(c.warning, back)) {
				t.Errorf("got %s, want %s; warnings: %s", got, c.want, warnings)
			}
			if h.current().View().Len() != len(changesOf(t, c.earlier)) {
				t.Error("the rest was not rolled back")
			}
		})
	}

	t.Run("one ssl cannot have the certificates of two", func(t *testing.T) {
		h := history(t, ssls(ssl("s", "old", ab)), "-ssl/s "+ssls(ssl("x", "a", a), ssl("y", "b", "snis: [b.test]")))
		_, err := h.rollBack()
		wantText(t, err, "ssl/s.cert: expired at", "the valid certificate of ssl/y for b.test")
	})
	t.Run("a client CA", func(t *testing.T) {
		with := func(ca string) string {
			return ssls(ssl("s", "fine", fmt.Sprintf("%s, client: {ca: %q}", a, pairs[ca].Cert)))
		}
		h := history(t, with("old"), with("new"))
		warnings, err := h.rollBack()
		kept := slices.Collect(h.current().View().Entries())[0].Resource.GetSsl().GetClient().GetCa() == pairs["new"].Cert
		if want := "ssl/s.client.ca: keeps the current CA, because the earlier one expired"; err != nil || !kept || warnings != want {
			t.Errorf("kept: %v, %v; warnings: %s", kept, err, warnings)
		}
	})
	t.Run("other fields go back", func(t *testing.T) {
		h := history(t, ssls(ssl("s", "old", a+", desc: first")), ssls(ssl("s", "new", ab)))
		if _, err := h.rollBack(); err != nil || !strings.Contains(fmt.Sprint(slices.Collect(h.current().View().Entries())[0].Resource), "first") {
			t.Errorf("the description is not restored: %v", err)
		}
	})
	t.Run("only the stable side has the valid one", func(t *testing.T) {
		h := history(t, ssls(ssl("s", "old", a)), ssls(ssl("s", "new", a)))
		h.stored(starting(changesOf(t, "-ssl/s")...))
		if warnings, err := h.rollBack(); err != nil || h.presents(pairs) != "ssl/s=new" || h.current().Rollout() != nil {
			t.Errorf("got %s, %v; warnings: %s", h.presents(pairs), err, warnings)
		}
	})
	t.Run("only the candidate has the valid one", func(t *testing.T) {
		h := history(t, ssls(ssl("s", "old", a)))
		h.stored(starting(changesOf(t, ssls(ssl("s", "new", ab)))...))
		if warnings, err := h.rollBack(); err != nil || h.presents(pairs) != "ssl/s=new" || h.current().Rollout() != nil {
			t.Errorf("got %s, %v; warnings: %s", h.presents(pairs), err, warnings)
		}
	})
	t.Run("the earlier one is at a manager", func(t *testing.T) {
		h := history(t, "ssls: [{id: s, snis: [a.test], cert: $env://CERT, key: $env://KEY}]", ssls(ssl("s", "new", a)))
		h.svc.cfg.Secrets = secretsIn{"$env://CERT": pairs["old"].Cert, "$env://KEY": pairs["old"].Key}
		if warnings, err := h.rollBack(); err != nil || h.presents(pairs) != "ssl/s=new" {
			t.Errorf("got %s, %v; warnings: %s", h.presents(pairs), err, warnings)
		}
	})
}

func TestRollout_EndsWithoutRestoringAnExpiredCertificate(t *testing.T) {
	pairs := map[string]testcert.Pair{"old": testcert.New(t, time.Hour, "me"), "new": testcert.New(t, 3*time.Hour, "me")}
	upstream := func(desc, tls string) string {
		return "upstreams: [{id: u, desc: " + desc + ", nodes: [], scheme: https, tls: {" + tls + "}}]"
	}
	abort := func(h *harness) error {
		_, err := h.svc.ChangeRollout(h.as(adminKey), &musterv1.ChangeRolloutRequest{Group: "g", Action: musterv1.RolloutAction_ROLLOUT_ACTION_ABORT})
		return err
	}
	revert := func(h *harness) error {
		return h.svc.TransitionRollout(h.as(adminKey), "g", &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, Id: 2}, "errors")
	}
	now := func(text string) func(*harness) error {
		return func(h *harness) error {
			_, err := h.admin.Commit(h.as(adminKey), &musterv1.CommitRequest{Group: "g", Now: true, Changes: changesOf(t, text)})
			return err
		}
	}
	for name, c := range map[string]struct {
		end   func(*harness) error
		after time.Duration
		want  string
	}{
		"an abort":             {abort, 2 * time.Hour, "upstream/u=new"},
		"a revert":             {revert, 2 * time.Hour, "upstream/u=new"},
		"an urgent change":     {now("upstreams: [{id: v, nodes: []}]"), 2 * time.Hour, "upstream/u=new"},
		"an urgent deletion":   {now("-upstream/u"), 2 * time.Hour, ""},
		"while both are valid": {abort, 0, "upstream/u=new"},
	} {
		t.Run(name, func(t *testing.T) {
			h := history(t, upstream("earlier", pairs["old"].Fields("client_")))
			renewal := starting(changesOf(t, upstream("staged", "client_cert: $env://CERT, client_key: $env://KEY"))...)
			renewal.Secrets = map[string]string{"$env://CERT": pairs["new"].Cert, "$env://KEY": pairs["new"].Key}
			h.stored(renewal)
			h.ahead.Store(int64(c.after))
			if err := c.end(h); err != nil {
				t.Fatal(err, violationsIn(err))
			}
			g := h.current()
			e, found := g.View().Get(resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: "u"})
			if got := h.presents(pairs); got != c.want || g.Rollout() != nil || (found && e.Resource.GetUpstream().GetDesc() != "earlier") {
				t.Errorf("got %s, want %s, with the earlier description", got, c.want)
			}
			if info, _ := g.RevisionInfo(g.Revision()); strings.Contains(info.GetMessage(), "upstream/u keeps") != (c.want == "upstream/u=new") {
				t.Errorf("the history says %q", info.GetMessage())
			}
		})
	}
}

func TestRollback_WarnsOfTheAccessThatComesBack(t *testing.T) {
	ann := func(key string) string {
		return "consumers: [{username: ann, credentials: [{id: k, name: k, type: key-auth, config: {key: " + key + "}}]}]"
	}
	inline := func(key, desc string) string {
		return "consumers: [{username: bob, desc: " + desc + ", plugins: {key-auth: {key: " + key + "}}}]"
	}
	pair := testcert.New(t, time.Hour, "", "a.test")
	ssl := func(fields string) string {
		return "ssls: [{id: s, snis: [a.test], " + pair.Fields("") + ", " + fields + "}]"
	}
	ca := func() string { return fmt.Sprintf("client: {ca: %q}", testcert.New(t, time.Hour, "ca").Cert) }
	const deleted, replaced = ": was deleted, and comes back with its access", ".plugins.key-auth: an earlier credential comes back, and works again"
	for _, c := range []struct{ earlier, later, want string }{
		{ann("leaked"), "-consumer/ann", "consumer/ann" + deleted + "; credential/ann/k" + deleted},
		{ann("leaked"), "-credential/ann/k", "credential/ann/k" + deleted},
		{ann("leaked"), ann("fresh"), "credential/ann/k" + replaced},
		{inline("leaked", "d"), inline("fresh", "d"), "consumer/bob" + replaced},
		{inline("same", "one"), inline("same", "two"), ""},
		{ann("same"), inline("later", "d"), ""},
		{ssl("desc: one"), ssl("desc: two"), ""},
		{ssl(ca()), ssl(ca()), "ssl/s.client.ca: an earlier CA comes back, and its clients are accepted"},
	} {
		if got, err := history(t, c.earlier, c.later).rollBack(); err != nil || got != c.want {
			t.Errorf("%.80s: %v\ngot  %s\nwant %s", c.later, err, got, c.want)
		}
	}
}
