package compile

import (
	"cmp"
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
	from *Compiled
	// worker is that of the transaction's own goroutine, whose meter counts the result.
	worker

	tree    *treeTxn
	after   tree
	routes  *radix.Txn[placedRoute]
	owned   *radix.Txn[[]Key]
	parts   *radix.Txn[part]
	partsOf *radix.Txn[[]string]
	out     *radix.Txn[*Resource]
	raw     *radix.Txn[*Resource]

	// todo lists the routes to compile, by id.
	todo map[string]struct{}
	// touched are the xDS resources that may differ, nil for those that were removed or may be
	// raw ones.
	touched map[Key]*Resource
	// changed are the changed objects.
	changed map[resource.Key]struct{}
	// moved are the services and upstreams whose nodes have changed, and whose routes are not compiled for that.
	moved []resource.Key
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
	// closedByRules is why all routes are closed, if they are.
	closedByRules resource.Problems
	// consumers says whether the consumers that were compiled are served, by username.
	consumers map[string]bool

	// allowance is that of usage, for the view.
	allowance int64
}

func (c *Compiled) txn(v state.View) *txn {
	plugins := pluginsOfGroup(c.fixed.plugins, v)
	return &txn{
		from: c, worker: newWorker(v, plugins, &meter{size: c.usage.size}),
		tree: c.tree.txn(), routes: c.routes.Txn(), owned: c.owned.Txn(), parts: c.parts.Txn(), partsOf: c.partsOf.Txn(), keysByAge: c.keysByAge,
		out: c.out.Txn(), raw: c.raw.Txn(), challenges: c.challenges, bodyLimit: c.bodyLimit, keepsSlashes: plugins.KeepsSlashes(),
		todo: map[string]struct{}{}, touched: map[Key]*Resource{}, stale: map[string]struct{}{},
		changed: map[resource.Key]struct{}{}, consumers: map[string]bool{},
		codeUsers: map[resource.Key]struct{}{}, allowance: c.usage.allowance,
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

// objects compiles the changed objects, and schedules the routes that can see the changes.
func (t *txn) objects(changes []state.Change) {
	inOrder(t, len(changes), func(w *worker, i int) *preparedService {
		return w.prepareService(changes[i].Key)
	}, func(i int, service *preparedService) {
		change, problems := changes[i], len(t.problems)
		// A new secret leaves the object itself as it is.
		if change.Before == nil || change.After == nil || change.Before.Resource != change.After.Resource {
			t.changed[change.Key] = struct{}{}
		}
		t.objectAlone(change.Key, service)
		if len(t.problems) > problems || !t.scheduleDetailReaders(change) { // a problem may close the routes
			t.scheduleUsers(change.Key)
		}
	})
}

// object compiles an object, or removes one that was deleted, and schedules all routes that use it.
func (t *txn) object(key resource.Key) {
	t.objectAlone(key, t.prepareService(key))
	t.scheduleUsers(key)
}

// scheduleUsers has the routes and stream routes of a service, upstream or plugin config compiled.
func (t *txn) scheduleUsers(key resource.Key) {
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		t.streamsOf(key.ID)
		for e := range t.view.RoutesOf(key.ID) {
			t.todo[e.Key.ID] = struct{}{}
		}
	case musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG:
		t.referrers(key)
	}
}

// objectAlone is object without scheduleUsers. service is the result of prepareService.
func (t *txn) objectAlone(key resource.Key, service *preparedService) {
	var r *musterv1.Resource
	if e, found := t.view.Get(key); found {
		r = e.Served()
	}
	if service != nil {
		t.checked[key] = service.obstacles
	}
	if effect := t.effectOn(key); effect == closesDependents {
		t.fail(key, effect, t.obstacles(key))
	}
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		t.service(key, service)
	case musterv1.Kind_KIND_UPSTREAM:
		t.upstream(key, r.GetUpstream())
	case musterv1.Kind_KIND_PLUGIN_CONFIG:
		output, problems := t.plugins.Compile(key, plugin.Of(key, resource.WhereRoute, r.GetPluginConfig().GetPlugins()))
		t.problem(key, problems...)
		t.fail(key, withoutPlugin, output.Skipped)
		t.share(key, output.Parts)
		resources, problems := clustersOf(output, t.meter, key, nil)
		t.problem(key, problems...)
		t.own(key, resources)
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

// preparedService is a compiled service that is not part of the compilation yet.
type preparedService struct {
	resources                    []Resource
	parts                        []plugin.Part
	obstacles, problems, skipped resource.Problems
}

// prepareService compiles the clusters and plugins of a service, which may have been deleted. It returns nil for a key of another kind.
func (w *worker) prepareService(key resource.Key) *preparedService {
	if key.Kind != musterv1.Kind_KIND_SERVICE {
		return nil
	}
	var s *musterv1.Service
	if e, found := w.view.Get(key); found {
		s = e.Served().GetService()
	}
	p := &preparedService{obstacles: w.obstacles(key)}
	add := func(name, path string, u *musterv1.Upstream) {
		resources, problems := clusterOf(name, path, u, connectTimeout(u), plugin.Tuning{}, s.GetHosts()...)
		w.meter.planResources(key, resources)
		p.resources, p.problems = append(p.resources, resources...), append(p.problems, problems...)
	}
	if s.GetUpstream() != nil {
		add(serviceCluster(s.GetId()), "upstream", s.GetUpstream())
	}
	for i, u := range s.GetUpstreams() {
		add(namedCluster(s.GetId(), cmp.Or(u.GetId(), u.GetName())), "upstreams["+itoa(i)+"]", u)
	}
	output, problems := &plugin.Output{}, resource.Problems(nil)
	if s.GetType() == "stream" {
		_, problems = w.plugins.Streams(s, nil)
	} else {
		output, problems = w.plugins.Compile(key, plugin.Merge(s, nil))
	}
	brought, more := clustersOf(output, w.meter, key, s.GetHosts())
	p.resources, p.problems = append(p.resources, brought...), slices.Concat(p.problems, problems, more)
	p.parts, p.skipped = output.Parts, output.Skipped
	return p
}

// service puts a service into the compilation.
func (t *txn) service(key resource.Key, p *preparedService) {
	t.problem(key, p.problems...)
	t.fail(key, withoutPlugin, p.skipped)
	t.share(key, p.parts)
	t.own(key, p.resources)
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

// preparedRoute is a compiled route that is not part of the compilation yet.
type preparedRoute struct {
	compiledRoute
	problems, warnings resource.Problems
	// closedBy is why the route is closed, if it is.
	closedBy resource.Problems
}

// routeInputs is what routes read of a transaction. It is immutable, so no route depends on those that are compiled before it.
type routeInputs struct {
	index         *radix.Tree[part]
	out           *radix.Tree[*Resource]
	bodyLimit     plugin.GlobalBodyLimit
	closedByRules resource.Problems
}

// compileRoutes compiles the scheduled routes and edits the tree.
func (t *txn) compileRoutes() {
	t.scheduleReaders()
	if len(t.todo) == 0 {
		return
	}
	// In order, here and below: writing neighbours of the trees together takes a third less
	// time.
	ids := slices.Sorted(maps.Keys(t.todo))
	in := routeInputs{t.parts.Commit(), t.out.Commit(), t.bodyLimit, t.closedByRules}
	inOrder(t, len(ids), func(w *worker, i int) preparedRoute {
		return w.prepareRoute(in, resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: ids[i]})
	}, func(i int, r preparedRoute) {
		t.route(resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: ids[i]}, r)
	})
}

// prepareRoute compiles a route, or closes it.
func (w *worker) prepareRoute(in routeInputs, key resource.Key) preparedRoute {
	e, found := w.view.Get(key)
	if !found || !enabled(e.Served().GetRoute().Status) {
		return preparedRoute{}
	}
	c := &routeCompiler{
		plugins: w.plugins, view: w.view, route: e.Served().GetRoute(), key: key, bodyLimit: in.bodyLimit, index: in.index,
		acceptance: w.acceptance, meter: w.meter, inheritance: inheritance{upstreams: w.upstreams},
	}
	var service *musterv1.Service
	if id := c.route.GetServiceId(); id != "" {
		if s, found := w.view.Get(resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}); found {
			service = s.Served().GetService()
		} else {
			c.problem("service_id", resource.CodeReference, "there is no service "+id, "")
		}
	}
	c.inherit(service)
	conditions, compiled := c.compileFitting()
	r := preparedRoute{compiledRoute: compiled, problems: c.problems, warnings: c.warnings}
	if len(w.obstacles(key)) > 0 {
		conditions.n = unknownConditions
	}
	refused, _ := c.problems.Warnings()
	r.closedBy = slices.Concat(w.routeObstacles(service, c.route), in.closedByRules, refused, missingClusters(in.out.Root(), c.clusters, r.resources))
	if len(r.closedBy) > 0 {
		placements := c.closed(conditions)
		r.compiledRoute = compiledRoute{placedRoute: placedRoute{placements, c.size}}
	}
	return r
}

// route puts a route into the compilation.
func (t *txn) route(key resource.Key, r preparedRoute) {
	t.problem(key, r.problems...)
	t.warn(key, r.warnings)
	t.fail(key, closedRoute, r.closedBy)
	t.fail(key, withoutPlugin, r.skipped)
	old, _ := t.routes.Get([]byte(key.ID))
	t.own(key, r.resources)
	t.place(old.placements, r.placements)
	t.share(key, r.parts)
	if r.size == 0 {
		t.routes.Delete([]byte(key.ID))
	} else {
		t.routes.Insert([]byte(key.ID), r.placedRoute)
	}
	t.meter.replace(old.size, r.size)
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
