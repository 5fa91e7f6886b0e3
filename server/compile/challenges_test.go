package compile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/owner"
	"github.com/musterhq/muster/internal/routing"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

const directory = "/.well-known/acme-challenge"

// claimant is a group whose claims get their secrets as a server would supply them. The issuer dns uses DNS-01, and new has no account yet.
type claimant struct {
	*store
	compiled *compile.Compiled
	delta    compile.Delta
	problems resource.Problems
}

func newClaimant(t *testing.T) *claimant {
	s := newStore(t)
	compiled, _, _ := compile.Full(s.group().View())
	return &claimant{store: s, compiled: compiled}
}

// put commits a file, in which OWNED stands for the label of the owner platform. Problems do not stop it.
func (c *claimant) put(t *testing.T, text string) {
	t.Helper()
	objects := stored(t, strings.NewReplacer("OWNED", "labels: {muster/owner: platform}", "DIR", directory, "UP", "upstream: {nodes: []}").Replace(text))
	c.secrets = map[string]string{}
	for _, r := range objects {
		for _, one := range claim.Of(r.GetSsl()) {
			secret := claim.Secret{Source: claim.Issued, Thumbprint: "of-" + one.Issuer, Cert: "cert of " + one.Name, Key: "key"}
			switch one.Issuer {
			case "new":
				secret.Source, secret.Thumbprint = claim.SelfSigned, ""
			case "dns":
				secret.Thumbprint = ""
			}
			c.secrets[one.Ref()] = secret.Encode()
		}
	}
	c.compiled, c.delta, c.problems = c.compiled.Next(c.commit(objects))
}

func (c *claimant) deliver(issuer, name string, secret claim.Secret) {
	c.secrets = map[string]string{claim.Claim{Issuer: issuer, Name: name}.Ref(): secret.Encode()}
	c.compiled, c.delta, c.problems = c.compiled.Next(c.commit(nil))
}

// sent lists the last delta.
func (c *claimant) sent() string {
	var names []string
	for _, r := range c.delta.Upsert {
		names = append(names, short(r.TypeURL)+" "+r.Name)
	}
	for _, k := range c.delta.Remove {
		names = append(names, "-"+short(k.TypeURL)+" "+k.Name)
	}
	return strings.Join(names, ", ")
}

// responder says who responds to a request: the thumbprint of a challenge, the id of a route, or else the status.
func responder(t testing.TB, s *store, compiled *compile.Compiled, method, url string) (who string) {
	t.Helper()
	req, err := routing.Parse(&musterv1.TraceRequestRequest{Method: method, Url: url})
	if err != nil {
		t.Fatal(err)
	}
	trace, err := compiled.Trace(s.group().View(), req, func(cfg routing.Config, req routing.Request) (routing.Match, error) {
		m, err := gateway.MatchRequest(cfg, req)
		if len(m.Routes) > 0 {
			_, who, _ = strings.Cut(m.Routes[0].GetDirectResponse().GetBodyFormat().GetTextFormatSource().GetInlineString(), "%.")
		}
		return m, err
	})
	switch {
	case err != nil:
		t.Fatal(err)
	case (who != "") != strings.Contains(trace.GetReason(), "ACME challenges") || (who != "" && len(trace.GetPlugins()) > 0):
		t.Fatalf("%s has the thumbprint %q and the trace %v", url, who, trace)
	case who != "":
		return who
	case trace.GetRoute() != nil:
		return "route/" + trace.GetRoute().GetId()
	}
	return fmt.Sprint(trace.GetStatus())
}

func TestChallenges_WhoResponds(t *testing.T) {
	const (
		claimed, owned = "ssls: [{id: s, snis: [A.test], acme: le}]\n", "ssls: [{id: s, OWNED, snis: [a.test], acme: le}]\n"
		redirect       = "global_rules: {redirect: {http_to_https: true}}\n"
		token          = "a.test" + directory + "/To_ken-1"
	)
	for _, c := range []struct{ name, file, method, url, want string }{
		{"a token", claimed, "GET", token, "of-le"},
		{"another spelling of the host", claimed, "GET", "A.TEST.:9080" + directory + "/t", "of-le"},
		{"a POST", claimed, "POST", token, "404"},
		{"no token", claimed, "GET", "a.test" + directory + "/", "404"},
		{"a file", claimed, "GET", token + ".html", "404"},
		{"a further segment", claimed, "GET", token + "/x", "404"},
		{"parameters", claimed, "GET", token + ";x", "404"},
		{"a directory in upper case", claimed, "GET", strings.ToUpper(token), "404"},
		{"another name", claimed, "GET", "b." + token, "404"},
		{"a disabled ssl", "ssls: [{id: s, snis: [a.test], acme: le, status: 0}]", "GET", token, "404"},
		{"a wildcard", "ssls: [{id: s, snis: ['*.a.test'], acme: le}]", "GET", "b." + token, "404"},
		{"DNS-01", "ssls: [{id: s, snis: [a.test], acme: dns}]", "GET", token, "404"},
		{"no account", "ssls: [{id: s, snis: [a.test], acme: new}]", "GET", token, "404"},
		{"a listener's ssl", "ssls: [{id: s, type: listener, snis: [a.test], acme: le}]", "GET", token, "of-le"},
		{"the smaller account", "ssls: [{id: s, snis: [a.test], acme: le}, {id: t, snis: [b.test, c.test], acme: other}]", "GET", "A.test:80" + directory + "/t", "of-le"},
		{"the larger account", "ssls: [{id: s, snis: [b.test], acme: le}, {id: t, snis: [a.test, c.test], acme: other}]", "GET", token, "of-other"},
		{"a client CA", "ssls: [{id: s, snis: [a.test], acme: le, client: {ca: ca}}]", "GET", token, "of-le"},
		{"a global redirect", claimed + redirect, "GET", token, "of-le"},
		{"a global redirect of the rest", claimed + redirect, "GET", token + ".html", "301"},
		{"a route for the host", claimed + "routes: [{id: r, host: a.test, uris: [/*, /.well-known/*, DIR*], UP}]", "GET", token, "of-le"},
		{"routes for wider hosts", claimed + "routes: [{id: r, host: '*.test', uri: DIR/*, UP}, {id: q, uri: DIR/*, UP}]", "GET", token, "of-le"},
		{"a route for the directory", claimed + "routes: [{id: r, host: a.test, uri: DIR/*, UP}]", "GET", token, "route/r"},
		{"a route for another method", claimed + "routes: [{id: r, host: a.test, uri: DIR/*, methods: [POST], UP}, {id: q, uri: /*, UP}]", "GET", token, "of-le"},
		{"a route for no token", claimed + redirect + "routes: [{id: r, host: a.test, uri: DIR, UP}]", "GET", token, "of-le"},
		{"the owner's route", owned + "routes: [{id: r, OWNED, host: a.test, uri: DIR/*, UP}]", "GET", token, "route/r"},
		{"another's route", owned + redirect + "routes: [{id: r, host: a.test, uri: DIR/*, UP}]", "GET", token, "of-le"},
		{"another's route for a file", owned + "routes: [{id: r, host: a.test, uri: DIR/*, UP}]", "GET", token + ".html", "route/r"},
		{"another's issuer", "ssls: [{id: a, type: listener, snis: [a.test], acme: other}, {id: s, OWNED, snis: [a.test], acme: le}]", "GET", token, "of-le"},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := newClaimant(t)
			g.put(t, c.file)
			if got := responder(t, g.store, g.compiled, c.method, "http://"+c.url); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

func TestChallenges_ProblemsAndWarnings(t *testing.T) {
	const (
		claimed, owned = "ssls: [{id: s, snis: [b.test, a.test], acme: new}]", "ssls: [{id: s, OWNED, snis: [b.test, a.test], acme: new}]"
		route          = "routes: [{id: r, host: a.test, uri: DIR/*, UP}]"
		takes, cannot  = "route/r takes the HTTP-01 challenges of a.test", "route/r cannot have the HTTP-01 challenges of a.test: they belong to ssl/s of the owner platform"
		listeners      = "ssls: [{id: t, type: listener, snis: [a.test], acme: %s}]"
	)
	for _, c := range []struct{ name, before, change, want string }{
		{"the route comes second", claimed, route, "warning route/r uris: " + takes},
		{"the claim comes second", route, claimed, "warning ssl/s snis[1]: " + takes},
		{"one token", claimed, "routes: [{id: r, host: A.test, uri: DIR/token, UP}]", "warning route/r uris: " + takes},
		{"no token", claimed, "routes: [{id: r, host: a.test, uris: [DIR, DIR/, DIR/a.txt, DIR/a/*], UP}]", ""},
		{"DNS-01", route, "ssls: [{id: s, snis: [a.test], acme: dns}]", ""},
		{"an unrelated change", claimed + "\n" + route, "routes: [{id: q, host: a.test, uri: /*, UP}]", ""},
		{"another's route comes second", owned, route, "problem route/r uris: " + cannot},
		{"another's parameter", owned, "routes: [{id: r, host: a.test, uri: 'DIR/:token', UP}]", "problem route/r uris: " + cannot},
		{"the owner comes second", route, owned, "warning ssl/s snis[1]: " + cannot},
		{"another's route was there", owned + "\n" + route, strings.Replace(route, "UP", "desc: new, UP", 1) + "\nglobal_rules: {cors: {}}", "warning route/r uris: " + cannot},
		{"a service gets the host", owned + "\nservices: [{id: v, hosts: [c.test], UP, routes: [{id: r, uri: DIR/*}]}]", "services: [{id: v, hosts: [a.test], UP}]", "problem service/v : " + cannot},
		{"the owner's route is given away", owned + "\n" + strings.Replace(route, "UP", "OWNED, UP", 1), route, "problem route/r uris: " + cannot},
		{"two issuers", claimed, fmt.Sprintf(listeners, "le"), "problem ssl/t snis[0]: ssl/s asks the issuer new for the same name"},
		{"two issuers, the first by id comes second", fmt.Sprintf(listeners, "le"), claimed, "problem ssl/s snis[1]: ssl/t asks the issuer le for the same name"},
		{"one issuer twice", claimed, fmt.Sprintf(listeners, "new"), ""},
		{"one of two issuers uses DNS-01", fmt.Sprintf(listeners, "dns"), claimed, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := newClaimant(t)
			g.put(t, c.before)
			g.put(t, c.change)
			var got []string
			for kind, problems := range map[string]resource.Problems{"problem": g.problems, "warning": g.compiled.Warnings()} {
				for _, p := range problems {
					got = append(got, fmt.Sprintf("%s %s %s: %s", kind, p.Object, p.Path, p.Message))
				}
			}
			if len(got) != min(len(c.want), 1) || !strings.HasPrefix(strings.Join(got, ""), c.want) || g.compiled.Report(0).GetTotal() > 0 {
				t.Errorf("got  %q with %v\nwant %q and no fault", got, g.compiled.Report(9), c.want)
			}
			// Whatever was stored, a delivery is not refused.
			g.deliver("new", "a.test", claim.Secret{Source: claim.Inherited, Thumbprint: "of-new", Cert: "old", Key: "key"})
			if len(g.problems) > 0 {
				t.Errorf("a delivery has the problems %v", g.problems)
			}
		})
	}
}

func TestChallenges_ProblemsPointAtTheWrittenName(t *testing.T) {
	g := newClaimant(t)
	g.put(t, "ssls: [{id: s, snis: [a.test, b.test], acme: le}, {id: t, type: listener, snis: [c.test], acme: other}]")
	objects := stored(t, "ssls: [{id: s, snis: [c.test, a.test, b.test], acme: le}]")
	g.secrets = map[string]string{claim.Claim{Issuer: "le", Name: "c.test"}.Ref(): claim.Secret{Source: claim.Inherited, Cert: "old", Key: "key"}.Encode()}
	if _, _, problems := g.compiled.Next(g.commit(objects)); len(problems) != 1 || problems[0].Path != "snis[0]" {
		t.Errorf("got %v, want a problem of snis[0]", problems)
	}
}

func TestChallenges_ChangesSendLittle(t *testing.T) {
	const host = "VirtualHost muster/acme-challenge"
	g, file := newClaimant(t), "ssls:\n"
	for i := range 10 {
		var names []string
		for j := range 100 {
			names = append(names, fmt.Sprintf("n%d.s%d.test", j, i))
		}
		file += fmt.Sprintf("- {id: s%d, acme: le, snis: [%s]}\n", i, strings.Join(names, ", "))
	}
	want := func(what, sent string) {
		t.Helper()
		if got := g.sent(); got != sent || len(g.problems) > 0 {
			t.Errorf("%s sends %s with the problems %v; want %s", what, got, g.problems, sent)
		}
	}
	g.put(t, file+"upstreams: [{id: u, nodes: []}]")
	i := slices.IndexFunc(g.delta.Upsert, func(r compile.Resource) bool {
		return r.TypeURL == wire.VirtualHostType && r.Name == "muster/acme-challenge"
	})
	if i < 0 || len(g.delta.Upsert[i].Origins) != 10 || g.delta.Upsert[i].Origins[0].String() != "ssl/s0" {
		t.Fatalf("the challenges have no virtual host that comes from the ssls: %d", i)
	}
	g.put(t, "routes: [{id: r, host: n1.s1.test, uri: /*, upstream_id: u}]")
	want("a route", "VirtualHost muster/n1.s1.test|")
	g.deliver("le", "n0.s3.test", claim.Secret{Source: claim.Issued, Thumbprint: "of-le", Cert: "renewed", Key: "new"})
	want("a renewal", "Secret ssl/s3/n0.s3.test")
	g.deliver("le", "n0.s3.test", claim.Secret{Source: claim.Issued, Thumbprint: "reset", Cert: "renewed", Key: "new"})
	want("a new account", host)
	g.put(t, "ssls: [{id: t, acme: le, snis: [b.test]}]")
	g.put(t, "ssls: [{id: t, acme: le, snis: [A.test, b.test]}]")
	want("a name in front", "Listener https, "+host+", Secret ssl/t/a.test")
}

func TestTrace_NamesTheSslOfAClaim(t *testing.T) {
	g := newClaimant(t)
	g.put(t, "ssls: [{id: s, snis: [a.test, '*.b.test'], acme: le}]")
	g.deliver("le", "*.b.test", claim.Secret{Source: claim.SelfSigned, Cert: "cert", Key: "key"})
	for url, note := range map[string]string{"https://a.test/": "", "https://www.b.test/": "for *.b.test yet, so the self-signed one is served"} {
		req, err := routing.Parse(&musterv1.TraceRequestRequest{Url: url})
		if err != nil {
			t.Fatal(err)
		}
		trace, err := g.compiled.Trace(g.group().View(), req, gateway.MatchRequest)
		if notes := strings.Join(trace.GetNotes(), ""); err != nil || trace.GetSsl() != "s" || !strings.Contains(notes, note) || (note == "" && notes != "") {
			t.Errorf("%s: got %v, %v; want the ssl s and the note %q", url, trace, err, note)
		}
	}
}

var (
	claimedHosts  = []string{"a.com", "b.a.com", "*.a.com"}
	directoryURIs = []string{directory, directory + "*", directory + "/*", directory + "/t", directory + "/t*", directory + "/T", directory + "/:p", directory + "/%74", "/.WELL-KNOWN/acme-challenge/*", "/.well-known;x/acme-challenge/*", "/:a/:b/*", "/*"}
)

// drawClaims returns ssls with acme and routes in the challenge directory, and the secrets of all claims that can be drawn.
func drawClaims(t *rapid.T) (objects []*musterv1.Resource, secrets map[string]string) {
	pick := func(label string, from ...string) string { return rapid.SampledFrom(from).Draw(t, label) }
	for range rapid.IntRange(0, 3).Draw(t, "objects for ACME") {
		id, hosts := pick("id", someIDs[2:]...), rapid.SliceOfNDistinct(rapid.SampledFrom(claimedHosts), 1, 2, rapid.ID).Draw(t, "names")
		r := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{Id: id, Snis: hosts, Acme: pick("issuer", "le", "le", "other"), Type: pick("type", "", "listener")}}}
		if rapid.Bool().Draw(t, "a route") {
			priority := rapid.Int32Range(0, 1).Draw(t, "priority")
			r.Kind = &musterv1.Resource_Route{Route: &musterv1.Route{
				Id: id, Hosts: hosts, Uris: []string{pick("uri", directoryURIs...)}, Methods: []string{pick("method", "GET", "POST")}, Priority: &priority, Upstream: &musterv1.Upstream{},
			}}
		}
		if name := pick("owner", "", "platform", "platform", "team"); name != "" {
			owner.SetLabel(r, owner.Label, name)
		}
		objects = append(objects, r)
	}
	secrets = map[string]string{}
	for _, issuer := range []string{"le", "other"} {
		for _, name := range claimedHosts {
			secret := claim.Secret{Source: claim.Issued, Thumbprint: issuer, Cert: "cert", Key: "key"}
			switch pick("secret", "issued", "issued", "issued", "inherited", "no account") {
			case "inherited":
				secret.Source = claim.Inherited
			case "no account":
				secret.Source, secret.Thumbprint = claim.SelfSigned, ""
			}
			secrets[claim.Claim{Issuer: issuer, Name: name}.Ref()] = secret.Encode()
		}
	}
	return objects, secrets
}

func TestChallenges_NoRouteOfAnotherOwnerResponds(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		g := newClaimant(t)
		g.put(t, "ssls: [{id: own, OWNED, snis: [a.com], acme: le, type: listener}]\nroutes: [{id: all, uri: /*, UP}]")
		for range 3 {
			objects, _ := drawClaims(rt)
			for _, r := range slices.DeleteFunc(objects, func(r *musterv1.Resource) bool { return r.GetRoute() == nil }) {
				g.compiled, _, _ = g.compiled.Next(g.commit([]*musterv1.Resource{r}))
			}
		}
		who := responder(t, g.store, g.compiled, "GET", "http://a.com"+directory+"/t")
		key, _ := resource.ParseKey(who)
		if route, _ := g.group().View().Get(key); who != "of-le" && route.Owner() != "platform" {
			rt.Fatalf("%s responds", who)
		}
	})
}
