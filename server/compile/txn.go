package compile

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/radix"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// txn makes the next Compiled: first from the changed objects, then from routes, then what
// many objects share.
type txn struct {
	from    *Compiled
	view    state.View
	plugins *plugin.Plugins

	tree    *treeTxn
	after   tree
	routes  *radix.Txn[placedRoute]
	owned   *radix.Txn[[]Key]
	parts   *radix.Txn[part]
	partsOf *radix.Txn[[]string]
	out     *radix.Txn[*Resource]
	raw     *radix.Txn[*Resource]

	acceptance acceptance

	// todo lists the routes to compile, by id.
	todo map[string]struct{}
	// touched are the xDS resources that may differ, nil for those that were removed or may be
	// raw ones.
	touched map[Key]*Resource
	// changed are the changed objects.
	changed map[resource.Key]struct{}
	// codeUsers are the objects that were compiled for a changed custom plugin.
	codeUsers map[resource.Key]struct{}
	// unique are the changed objects' parts with values that no two objects may have.
	unique []uniquePart
	// What must be compiled again: shared configurations of plugins, by name, the listeners,
	// the global rules, everything.
	stale                             map[string]struct{}
	listener, ruleSet, start, streams bool
	// redirect is the result of globalRedirect.
	redirect string
	// bodyLimit is that of the result.
	bodyLimit plugin.GlobalBodyLimit
	// challenges are those of the result, nil without claims.
	challenges *challenges
	// manyKeys is that of the result. It is set when all parts are known.
	manyKeys bool
	// keysByAge is that of the result once fewKeys has run.
	keysByAge *radix.Tree[struct{}]
	// keepsSlashes is that of the result.
	keepsSlashes bool

	problems resource.Problems
	warnings resource.Problems
	faults   []fault
	// checked holds the results of obstacles.
	checked map[resource.Key]resource.Problems
	// closedByRules is why all routes are closed, if they are.
	closedByRules resource.Problems
	// consumers says whether the consumers that were compiled are served, by username.
	consumers map[string]bool

	meter *meter
	// allowance is that of usage, for the view.
	allowance int64
}

func (c *Compiled) txn(v state.View) *txn {
	plugins := pluginsOfGroup(c.fixed.plugins, v)
	return &txn{
		from: c, view: v, plugins: plugins, acceptance: newAcceptance(plugins),
		tree: c.tree.txn(), routes: c.routes.Txn(), owned: c.owned.Txn(), parts: c.parts.Txn(), partsOf: c.partsOf.Txn(), keysByAge: c.keysByAge,
		out: c.out.Txn(), raw: c.raw.Txn(), challenges: c.challenges, bodyLimit: c.bodyLimit, keepsSlashes: plugins.KeepsSlashes(),
		todo: map[string]struct{}{}, touched: map[Key]*Resource{}, stale: map[string]struct{}{},
		changed: map[resource.Key]struct{}{}, checked: map[resource.Key]resource.Problems{}, consumers: map[string]bool{},
		codeUsers: map[resource.Key]struct{}{}, meter: &meter{size: c.usage.size}, allowance: c.usage.allowance,
	}
}

// outKey is where an xDS resource stands; no name holds a NUL.
func outKey(k Key) []byte { return []byte(k.TypeURL + "\x00" + k.Name) }

// put sets a compiled resource. An equal one stays, as it may share its body.
func (t *txn) put(r Resource) {
	at := outKey(r.Key)
	old, found := t.out.Get(at)
	if found && string(old.Body) == string(r.Body) && reflect.DeepEqual(old, &r) {
		t.touch(r.Key, old, old)
		return
	}
	t.out.Insert(at, &r)
	t.touch(r.Key, old, &r)
}

// drop removes a compiled resource.
func (t *txn) drop(k Key) {
	if old, found := t.out.Delete(outKey(k)); found {
		t.touch(k, old, nil)
	}
}

// touch records that a compiled resource was replaced. Either may be nil.
func (t *txn) touch(k Key, before, after *Resource) {
	t.meter.built -= t.touched[k].size() // if it is built twice
	t.touched[k] = after
	t.meter.replace(before.size(), after.size())
}

// own replaces the resources that only this object has.
func (t *txn) own(object resource.Key, resources []Resource) {
	for i := range resources {
		resources[i].Origins = append([]resource.Key{object}, resources[i].Origins...)
	}
	t.hold(object, resources)
}

// hold is own for resources that know their origins.
func (t *txn) hold(object resource.Key, resources []Resource) {
	at := []byte(object.String())
	had, _ := t.owned.Get(at)
	var have []Key
	for _, r := range resources {
		t.put(r)
		have = append(have, r.Key)
	}
	for _, k := range had {
		if !slices.Contains(have, k) {
			t.drop(k)
		}
	}
	if len(have) == 0 {
		t.owned.Delete(at)
	} else if !slices.Equal(have, had) {
		t.owned.Insert(at, have)
	}
}

func (t *txn) problem(object resource.Key, problems ...resource.Problem) {
	for _, p := range problems {
		if p.Object == (resource.Key{}) {
			p.Object = object
		}
		t.problems = append(t.problems, p)
	}
}

// warn keeps the warnings from compiling an object if the object, or the one with the plugin, has changed.
func (t *txn) warn(object resource.Key, warnings resource.Problems) {
	_, changed := t.changed[object]
	for _, w := range warnings {
		_, ownerChanged := t.changed[w.Object]
		if _, usesChanged := t.codeUsers[w.Object]; changed || ownerChanged || usesChanged && t.isOfChangedCode(w) {
			t.warnings = append(t.warnings, w)
		}
	}
}

// begin compiles what every group has.
func (t *txn) begin() {
	t.start, t.ruleSet, t.listener = true, true, true
	t.put(badRequestHost())
}

// object compiles an object, or removes one that was deleted.
func (t *txn) object(key resource.Key) {
	var r *musterv1.Resource
	if e, found := t.view.Get(key); found {
		r = e.Served()
	}
	if effect := t.effectOn(key); effect == closesDependents {
		t.fail(key, effect, t.obstacles(key))
	}
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		t.service(key, r.GetService())
	case musterv1.Kind_KIND_UPSTREAM:
		t.upstream(key, r.GetUpstream())
	case musterv1.Kind_KIND_PLUGIN_CONFIG:
		output, problems := t.plugins.Compile(key, plugin.Of(key, resource.WhereRoute, r.GetPluginConfig().GetPlugins()))
		t.problem(key, problems...)
		t.fail(key, withoutPlugin, output.Skipped)
		t.share(key, output.Parts)
		t.own(key, t.brought(key, output, nil))
		t.referrers(key)
	case musterv1.Kind_KIND_CUSTOM_PLUGIN:
		t.customPlugin(key, r.GetCustomPlugin())
	case musterv1.Kind_KIND_ROUTE:
		t.todo[key.ID] = struct{}{}
	case musterv1.Kind_KIND_CONSUMER:
		t.consumer(key)
	case musterv1.Kind_KIND_CONSUMER_GROUP:
		t.consumerGroup(key, r.GetConsumerGroup())
	case musterv1.Kind_KIND_CREDENTIAL:
		t.credential(key, r.GetCredential())
	case musterv1.Kind_KIND_SSL:
		t.ssl(key, r.GetSsl())
	case musterv1.Kind_KIND_GLOBAL_RULE:
		t.fail(key, withholds, t.obstacles(key))
		t.ruleSet = true
		t.share(key, t.establishedByRule(key, r.GetGlobalRule())) // those that there are get their other parts again
	case musterv1.Kind_KIND_SETTINGS:
		t.fail(key, withholds, t.obstacles(key))
		t.share(key, collector(r.GetSettings()))
		t.listener = true
	case musterv1.Kind_KIND_LISTENER:
		t.fail(key, withholds, t.obstacles(key))
		t.listener = true
		for e := range t.view.Referrers(key) {
			if e.Key.Kind != musterv1.Kind_KIND_STREAM_ROUTE && resource.ForConnections(r.GetListener()) {
				t.problem(e.Key, resource.Problem{Path: "listener_ids", Code: resource.CodeReference, Message: key.String() + " is for streams, not for HTTP requests", Hint: "refer to one with protocol http or https"})
			}
		}
	case musterv1.Kind_KIND_XDS_RESOURCE:
		t.rawResource(key, r.GetXdsResource())
	case musterv1.Kind_KIND_STREAM_ROUTE:
		t.streamRoute(key, r.GetStreamRoute())
	case musterv1.Kind_KIND_PLUGIN_METADATA:
		t.listener = true
		if t.fail(key, leftOut, t.obstacles(key)) {
			r = nil
		}
		t.share(key, append(t.traceCollector(key, r.GetPluginMetadata().GetMetadata()), t.plugins.Defaults(key.ID, r.GetPluginMetadata().GetMetadata())...))
		if r != nil {
			t.problem(key, t.plugins.Faults(key.ID, resource.WhereMetadata, r.GetPluginMetadata().GetMetadata())...)
		}
	}
}

// service compiles the clusters of a service and schedules its routes.
func (t *txn) service(key resource.Key, s *musterv1.Service) {
	var resources []Resource
	t.streamsOf(key.ID)
	if s != nil {
		resources = t.clusters(key, s)
	}
	output, problems := &plugin.Output{}, resource.Problems(nil)
	if s.GetType() == "stream" {
		_, problems = t.plugins.Streams(s, nil)
	} else {
		output, problems = t.plugins.Compile(key, plugin.Merge(s, nil))
	}
	t.problem(key, problems...)
	t.fail(key, withoutPlugin, output.Skipped)
	t.share(key, output.Parts)
	t.own(key, append(resources, t.brought(key, output, s.GetHosts())...))
	for e := range t.view.RoutesOf(key.ID) {
		t.todo[e.Key.ID] = struct{}{}
	}
}

// brought compiles the upstreams that an object's plugins need.
func (t *txn) brought(key resource.Key, output *plugin.Output, hosts []string) []Resource {
	resources, problems := clustersOf(output, t.meter, key, hosts)
	t.problem(key, problems...)
	return resources
}

// upstream compiles the cluster of an upstream that services and routes share.
func (t *txn) upstream(key resource.Key, u *musterv1.Upstream) {
	var resources []Resource
	if u != nil && len(t.obstacles(key)) == 0 {
		var problems resource.Problems
		resources, problems = clusterOf(upstreamCluster(key.ID), "", u, connectTimeout(u), plugin.Tuning{})
		t.problem(key, problems...)
	}
	t.own(key, resources)
	t.referrers(key)
}

// referrers has the routes compiled that an object acts on by reference.
func (t *txn) referrers(key resource.Key) {
	for e := range t.view.Referrers(key) {
		switch e.Key.Kind {
		case musterv1.Kind_KIND_ROUTE:
			t.todo[e.Key.ID] = struct{}{}
		case musterv1.Kind_KIND_STREAM_ROUTE:
			t.streams = true
		case musterv1.Kind_KIND_SERVICE:
			t.streamsOf(e.Key.ID)
		case musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_UPSTREAM:
			t.referrers(e.Key)
		}
		for r := range t.view.RoutesOf(e.Key.ID) {
			if e.Key.Kind == musterv1.Kind_KIND_SERVICE {
				t.todo[r.Key.ID] = struct{}{}
			}
		}
	}
}

func (t *txn) clusters(key resource.Key, s *musterv1.Service) []Resource {
	var out []Resource
	add := func(name, path string, u *musterv1.Upstream) {
		resources, problems := clusterOf(name, path, u, connectTimeout(u), plugin.Tuning{}, s.GetHosts()...)
		t.problem(key, problems...)
		t.meter.planResources(key, resources)
		out = append(out, resources...)
	}
	if s.GetUpstream() != nil {
		add(serviceCluster(s.GetId()), "upstream", s.GetUpstream())
	}
	for i, u := range s.GetUpstreams() {
		name := u.GetId()
		if name == "" {
			name = u.GetName()
		}
		add(namedCluster(s.GetId(), name), "upstreams["+itoa(i)+"]", u)
	}
	return out
}

// compileRoutes compiles the scheduled routes and edits the tree.
func (t *txn) compileRoutes() {
	t.scheduleReaders()
	// In order, here and below: writing neighbours of the trees together takes a third less
	// time.
	for _, id := range slices.Sorted(maps.Keys(t.todo)) {
		key := resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: id}
		old, _ := t.routes.Get([]byte(id))
		r := t.route(key)
		t.own(key, r.resources)
		t.place(old.placements, r.placements)
		t.share(key, r.parts)
		if r.size == 0 {
			t.routes.Delete([]byte(id))
		} else {
			t.routes.Insert([]byte(id), r.placedRoute)
		}
		t.meter.replace(old.size, r.size)
	}
}

// routeCompiler returns the compiler of a stored route.
func (t *txn) routeCompiler(e *state.Entry) *routeCompiler {
	c := &routeCompiler{plugins: t.plugins, view: t.view, route: e.Served().GetRoute(), key: e.Key, bodyLimit: t.bodyLimit, index: t.parts, acceptance: t.acceptance, meter: t.meter}
	if id := c.route.GetServiceId(); id != "" {
		if s, found := t.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}); found {
			c.service = s.Served().GetService()
		} else {
			c.problem("service_id", resource.CodeReference, "there is no service "+id, "")
		}
	}
	return c
}

// route compiles a route, or closes it.
func (t *txn) route(key resource.Key) compiledRoute {
	e, found := t.view.Get(key)
	if !found || !enabled(e.Served().GetRoute().Status) {
		return compiledRoute{}
	}
	c := t.routeCompiler(e)
	conditions, r := c.compileFitting()
	t.problem(key, c.problems...)
	t.warn(key, c.warnings)
	if len(t.obstacles(key)) > 0 {
		conditions.n = unknownConditions
	}
	refused, _ := c.problems.Warnings()
	if t.fail(key, closedRoute, slices.Concat(t.routeObstacles(c.service, c.route), t.closedByRules, refused, t.missingClusters(c.clusters, r.resources))) {
		placements := c.closed(conditions)
		return compiledRoute{placedRoute: placedRoute{placements, c.size}}
	}
	t.fail(key, withoutPlugin, r.skipped)
	return r
}

// place edits the tree by what differs between a route's placements before and after.
func (t *txn) place(before, after []*placement) {
	type at struct{ tier, order string }
	had := make(map[at]*placement, len(before))
	for _, p := range before {
		had[at{p.tier, p.order}] = p
	}
	for _, p := range after {
		k := at{p.tier, p.order}
		if q := had[k]; q == nil || !q.equal(p) {
			t.tree.set(p.tier, p, q)
		}
		delete(had, k)
	}
	for _, p := range had {
		t.tree.remove(p.tier, p)
	}
}

// commit finds out what differs.
func (t *txn) commit() (*Compiled, Delta, resource.Problems) {
	next := &Compiled{
		fixed: t.from.fixed, started: true, ingress: t.view.Ingress(), manyKeys: t.manyKeys, keepsSlashes: t.keepsSlashes,
		tree: t.after, redirect: t.redirect, bodyLimit: t.bodyLimit, challenges: t.challenges, routes: t.routes.Commit(), owned: t.owned.Commit(),
		parts: t.parts.Commit(), partsOf: t.partsOf.Commit(), keysByAge: t.keysByAge,
		out: t.out.Commit(), raw: t.raw.Commit(), findings: &findings{leftShards: t.from.manyKeys && !t.manyKeys},
		usage: usage{t.view, t.allowance, t.meter.size, t.expansion()},
	}
	for _, key := range t.from.large {
		if _, touched := t.touched[key]; !touched {
			t.touched[key] = nil
		}
	}
	var delta Delta
	for key, after := range t.touched {
		before := t.from.effective(key)
		if after == nil {
			after = next.effective(key)
		}
		delta.add(key, before, after)
		if next.raw.Len() > 0 {
			t.clashes(next, key)
		}
		if after.isOversized() {
			next.large = append(next.large, key)
			t.tooLarge(before, after)
		}
	}
	delta.sort()
	next.faults, next.problems = t.settle()
	next.warnings = sortedProblems(t.warnings)
	return next, delta, t.caused(next.faults, next.problems)
}

// effective returns the resource that clients get under a key.
func (c *Compiled) effective(k Key) *Resource {
	if !c.started {
		return nil
	}
	if r, found := c.out.Get(outKey(k)); found {
		return r
	}
	var raw *Resource
	c.raw.Root().WalkPrefix(append(outKey(k), 0), func(_ []byte, r *Resource) bool { raw = r; return true })
	return raw
}

func compareKeys(a, b Key) int {
	if c := strings.Compare(a.TypeURL, b.TypeURL); c != 0 {
		return c
	}
	return strings.Compare(a.Name, b.Name)
}

// sortedProblems sorts problems and drops duplicates: each route of a service reports the
// service's.
func sortedProblems(problems resource.Problems) resource.Problems {
	slices.SortStableFunc(problems, func(a, b resource.Problem) int {
		switch {
		case a.Object.Less(b.Object):
			return -1
		case b.Object.Less(a.Object):
			return 1
		}
		if c := strings.Compare(a.Path, b.Path); c != 0 {
			return c
		}
		return strings.Compare(a.Message, b.Message)
	})
	return slices.CompactFunc(problems, func(a, b resource.Problem) bool {
		return a.Object == b.Object && a.Path == b.Path && a.Message == b.Message
	})
}
