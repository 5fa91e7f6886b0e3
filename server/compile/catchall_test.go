package compile_test

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

// openRoutes generates routes of which most have no exact host.
type openRoutes struct {
	*rand.Rand
	// distinct gives each route its own path, so that none hides another.
	distinct bool
}

func (r openRoutes) pick(from ...string) string { return from[r.IntN(len(from))] }

func (r openRoutes) route(id int) string {
	uri := r.pick("/*", "/x", "/x*", "/x/*", "/x/y", "/x/y/*", "/x/:id", "/X/*", "/y/x", "/u/@me", "/zz")
	if r.distinct {
		uri = fmt.Sprintf("/p%d%s", id, uri)
	}
	return fmt.Sprintf("- {id: r%d, uri: %q, priority: %d, upstream: {nodes: []}, %s%s%s}\n", id, uri, r.IntN(3),
		r.pick("", "", "", "host: '*.a.com', ", "host: '*.com', ", "hosts: [d.com, '*.b.a.com'], "),
		r.pick("", "methods: [POST], ", "methods: [POST], "), r.pick("", "plugins: {key-auth: {}}"))
}

// change returns objects to write and routes to delete. Some changes are so large that the catch-all gets or loses its parts.
func (r openRoutes) change(t *testing.T, present map[int]bool) (put []*musterv1.Resource, remove []resource.Key) {
	text, removes := "routes:\n"+r.route(1000), r.IntN(2) == 0
	for _, id := range r.Perm(150)[:[]int{1, 1, 3, 30, 120}[r.IntN(5)]] {
		if !removes {
			text, present[id] = text+r.route(id), true
		} else if present[id] {
			remove = append(remove, resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: fmt.Sprint("r", id)})
			delete(present, id)
		}
	}
	text += r.pick("", "", "", "settings: {keep_escaped_slashes: true}\n", "settings: {keep_escaped_slashes: false}\n")
	if r.distinct { // the model of Envoy knows no redirects
		text += r.pick("", "", "global_rules: [{id: g, plugins: {redirect: {http_to_https: true}}}]", "global_rules: [{id: g, plugins: {}}]")
	}
	return stored(t, text), remove
}

// withCatchAll returns resources with another catch-all, and without parts.
func withCatchAll(resources map[compile.Key]compile.Resource, body []byte) map[compile.Key]compile.Resource {
	resources = maps.Clone(resources)
	maps.DeleteFunc(resources, func(k compile.Key, _ compile.Resource) bool { return wire.IsCatchAllPart(k.Name) })
	key := compile.Key{TypeURL: wire.VirtualHostType, Name: compile.CatchAll}
	resources[key] = compile.Resource{Key: key, Body: body}
	return resources
}

func TestCatchAll_PartsFollowChangesAndJoinToTheUndividedForm(t *testing.T) {
	for _, distinct := range []bool{true, false} {
		r := openRoutes{rand.New(rand.NewPCG(testseed.Value(), 0)), distinct}
		s, compiled, present := newStore(t), compile.Empty(), map[int]bool{}
		client, divided := map[compile.Key]compile.Resource{}, map[bool]int{}
		for step := 0; step < 25 || len(divided) < 2; step++ {
			put, remove := r.change(t, present)
			view, changes := s.commit(put, remove...)
			next, delta, _ := compiled.Next(view, changes)
			compiled = next
			for _, key := range delta.Remove {
				delete(client, key)
			}
			maps.Copy(client, byKey(delta))
			full, all, _ := compile.Full(view)
			sameBody := func(a, b compile.Resource) bool { return bytes.Equal(a.Body, b.Body) }
			if !maps.EqualFunc(client, byKey(all), sameBody) || full.Size() != compiled.Size() {
				t.Fatalf("seed %d, step %d: the changes lead to other resources than a full compilation", testseed.Value(), step)
			}
			joined, reference := compiled.JoinedCatchAll(), compiled.ReferenceCatchAll()
			_, _, sealed := wire.CutSeal(client[compile.Key{TypeURL: wire.VirtualHostType, Name: compile.CatchAll}].Body)
			divided[sealed]++
			if len(joined) != compiled.CatchAllSize() || (distinct && !bytes.Equal(joined, reference)) {
				t.Fatalf("seed %d, step %d: the parts join to %d bytes, which count as %d, and are not the %d of the undivided form",
					testseed.Value(), step, len(joined), compiled.CatchAllSize(), len(reference))
			}
			if distinct {
				continue
			}
			got, want := newTable(t, withCatchAll(client, joined)), newTable(t, withCatchAll(client, reference))
			for _, req := range someRequests() {
				if got, want := got.find(req).String(), want.find(req).String(); got != want {
					t.Fatalf("seed %d, step %d: %v reaches %s, want %s", testseed.Value(), step, req, got, want)
				}
			}
		}
	}
}

func routesUnder(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "- {id: r%d, upstream_id: u, "+format+"}\n", i, i)
	}
	return "upstreams: [{id: u, nodes: []}]\nroutes:\n" + b.String()
}

func TestCatchAll_AChangeSendsFewRoutesInEveryShape(t *testing.T) {
	const routes = 1000
	for name, format := range map[string]string{
		"own first segments": "uri: /s%d/*",
		"one first segment":  "uri: /api/v1/s%d/*",
		"one parameter":      "uri: '/:tenant/s%d'",
		"one path":           "uri: /*, vars: [[http_x_tenant, ==, t%d]]",
		"one wildcard":       "host: '*.example.com', uri: /s%d/*",
		"own wildcards":      "host: '*.t%d.example.com', uri: /*",
	} {
		s := newStore(t)
		// A host with a route for every path inherits nothing, so it does not change either.
		view, _ := s.commit(stored(t, routesUnder(format, routes)+"- {id: all, host: a.example.com, uri: /*, upstream_id: u}"))
		before, _, _ := compile.Full(view)
		after, delta, problems := before.Next(s.commit(stored(t, "routes: [{id: r500, upstream_id: u, plugins: {cors: {}}, "+fmt.Sprintf(format, 500)+"}]")))
		var sent int
		for _, r := range delta.Upsert {
			sent += len(r.Body)
			if !wire.InCatchAll(r.TypeURL, r.Name) {
				t.Errorf("%s: %s is sent", name, r.Name)
			}
		}
		if len(problems) > 0 || sent == 0 || sent > after.CatchAllSize()/8 {
			t.Errorf("%s: %d of %d bytes are sent; %v", name, sent, after.CatchAllSize(), problems)
		}
	}
}

func TestCatchAll_ItsLimitNamesTheCause(t *testing.T) {
	const size = 512 << 10
	s := newStore(t)
	write := func(c *compile.Compiled, from, to int) (*compile.Compiled, resource.Problems) {
		var routes []*musterv1.Resource
		for i := from; i < to; i++ {
			r := stored(t, fmt.Sprintf("routes: [{id: r%d, uri: /%[1]d, upstream: {nodes: []}}]", i))[0]
			r.GetRoute().Name = strings.Repeat("n", size) // compiled routes repeat it for logs
			routes = append(routes, r)
		}
		next, _, problems := c.Next(s.commit(routes))
		return next, problems
	}
	c, problems := write(compile.Empty(), 0, 100)
	if len(problems) > 0 || c.CatchAllSize() < 100*size {
		t.Fatalf("%d bytes: %v", c.CatchAllSize(), problems)
	}
	_, problems = write(c, 100, 140)
	if len(problems) != 1 || !strings.Contains(problems[0].Hint, "all routes without a host or with a wildcard host share") || len(problems[0].Object.ID) != len("r100") {
		t.Errorf("%.500v", problems)
	}
}

func TestCatchAll_ARawResourceCannotBeAPart(t *testing.T) {
	s := serve(t, `xds_resources: [{id: x, resource: {"@type": type.googleapis.com/envoy.config.route.v3.VirtualHost, name: "muster/~*00", domains: [x]}}]`)
	if _, served := s.resources[compile.Key{TypeURL: wire.VirtualHostType, Name: "muster/~*00"}]; served || !strings.Contains(s.report(), "reserved") {
		t.Errorf("served is %t; the report is %s", served, s.report())
	}
}

func TestCatchAll_TwentyThousandUsualRoutesFitTheDefaultLimit(t *testing.T) {
	const format = "host: '*.example.com', uris: [/s%[2]d, /s%[2]d/*], plugins: {key-auth: {}, cors: {}}"
	few, many := serve(t, routesUnder(format, 100)).compiled, serve(t, routesUnder(format, 300)).compiled
	size, limit := 100*(many.Size()-few.Size()), few.DefaultLimit()+100*(many.DefaultLimit()-few.DefaultLimit())
	if size > limit {
		t.Errorf("they take %d bytes of %d", size, limit)
	}
}
