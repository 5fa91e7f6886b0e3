package convert

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// converter gathers objects and problems.
type converter struct {
	plugins   resource.PluginSet
	problems  resource.Problems
	resources []*musterv1.Resource
	places    map[resource.Key]resource.Problem
	// lostGuards counts the guards of consumers and consumer groups that were not converted.
	lostGuards int
	// noted has the value of each problem that left has reported.
	noted map[resource.Problem]*value
	// made lists the objects that were made of a value, users the values of the objects that use it.
	made  map[*value][]resource.Key
	users map[*value][]*value
	// repeated counts the numbers that free has added to a name.
	repeated map[resource.Key]int
	// omitted are the objects that were left out.
	omitted []Outcome
	// ranks order the routes that tie: see untie.
	ranks map[*musterv1.Route]string
	// notesWarnings reports the parts of plugins that have no effect. In a cluster a note would close an HTTPRoute's rule.
	notesWarnings bool
	// withOpenAPI is set if the files include OpenAPI documents. The global plugins of kongFiles apply to those too.
	withOpenAPI bool
	kongFiles   *kong
	// oldKong is [Options.OldKong].
	oldKong bool
	// env is nil unless variables are substituted.
	env *environment
	// namespaceOf is [Cluster.namespaceOf] in a running cluster, and nil otherwise.
	namespaceOf func(*value) string
}

func newConverter(plugins resource.PluginSet) *converter {
	return &converter{
		plugins: plugins, places: map[resource.Key]resource.Problem{}, repeated: map[resource.Key]int{},
		noted: map[resource.Problem]*value{}, made: map[*value][]resource.Key{}, users: map[*value][]*value{}, ranks: map[*musterv1.Route]string{},
	}
}

func (c *converter) result() *Result {
	c.seal()
	c.problems.Sort()
	return &Result{Resources: c.resources, Problems: c.problems, Places: c.places, outcomes: c.outcomes()}
}

// seal closes the routes of closed services that would otherwise replace the service's response.
func (c *converter) seal() {
	services := map[string]*structpb.Struct{}
	for _, r := range c.resources {
		if s := r.GetService(); closed.Is(s.GetPlugins()) {
			services[s.GetId()] = s.GetPlugins()[closed.Plugin]
		}
	}
	for _, r := range c.resources {
		route := r.GetRoute()
		response := services[route.GetServiceId()]
		if response == nil || closed.Is(route.GetPlugins()) || route.GetPlugins()[closed.Plugin] == nil && route.GetPluginConfigId() == "" {
			continue
		}
		if route.Plugins == nil {
			route.Plugins = plugins{}
		}
		route.Plugins[closed.Plugin] = response
	}
}

// left reports what was not carried over, or not as it was.
func (c *converter) left(v *value, message, hint string) {
	p := v.place()
	p.Code, p.Message, p.Hint = resource.CodeUnsupported, message, hint
	if c.noted[p] == nil { // what many objects share is read for each
		c.noted[p], c.problems = v, append(c.problems, p)
	}
}

// noteUnderscores reports the response headers in the field headers of response-rewrite whose names it changes.
func noteUnderscores(headers map[string]any, from *value, note func(v *value, message, hint string)) {
	set, _ := headers["set"].(map[string]any)
	added, _ := headers["add"].([]string)
	removed, _ := headers["remove"].([]string)
	for _, line := range slices.Concat(slices.Sorted(maps.Keys(set)), added, removed) {
		if name, _, _ := strings.Cut(line, ":"); strings.Contains(name, "_") {
			note(from, "the response header "+name+" stands for "+strings.ReplaceAll(name, "_", "-"), "write it with dashes")
		}
	}
}

// place returns a problem without a message.
func (v *value) place() resource.Problem {
	return resource.Problem{File: v.file, Line: v.line, Column: v.column, Path: v.path}
}

// position returns the file and the line, for a message.
func (v *value) position() string { return v.file + ":" + strconv.Itoa(v.line) }

// reportUnread reports what no reader asked for or could read, unless it has a note already.
func (c *converter) reportUnread(documents []*value) {
	explained := make(map[*value]bool, len(c.noted))
	for _, v := range c.noted {
		explained[v] = true
	}
	for _, document := range documents {
		document.duplicates(func(v *value) { c.left(v, "is repeated with the same value, and counts once", "remove one") })
		document.unread(func(v *value) {
			switch {
			case explained[v]:
			case v.invalid():
				c.left(v, "was not converted: it must be "+v.expected, "")
			default:
				c.left(v, "was not converted", "")
			}
		})
	}
}

// emit keeps an object that was made of a value.
func (c *converter) emit(r *musterv1.Resource, from *value) {
	resource.Normalize(r)
	key := resource.KeyOf(r)
	if first, taken := c.places[key]; taken {
		c.left(from, "is skipped: "+first.File+":"+strconv.Itoa(first.Line)+" has an object of the same name", "")
		return
	}
	c.places[key], c.made[from] = from.place(), append(c.made[from], key)
	c.resources = append(c.resources, r)
}

// service adds a service. A name that is taken gets a number, as for routes.
func (c *converter) service(s *musterv1.Service, from *value) *musterv1.Service {
	s.Id, s.Name = c.free(musterv1.Kind_KIND_SERVICE, s.GetName())
	c.emit(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: s}}, from)
	return s
}

// route adds a route to a service.
func (c *converter) route(service *musterv1.Service, r *musterv1.Route, from *value) {
	r.Id, r.Name = c.free(musterv1.Kind_KIND_ROUTE, r.GetName(), service.GetName())
	r.ServiceId = service.GetId()
	c.emit(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}, from)
}

// keepRewrittenHost lets the host of a proxy-rewrite count for a route whose upstream has a pass_host only because
// that is how the source sends the Host otherwise. pass_host would take precedence.
func keepRewrittenHost(service *musterv1.Service, r *musterv1.Route) {
	rewrite, up := cmp.Or(r.GetPlugins()["proxy-rewrite"], service.GetPlugins()["proxy-rewrite"]), cmp.Or(r.GetUpstream(), service.GetUpstream())
	if rewrite.GetFields()["host"] != nil && cmp.Or(up.GetPassHost(), "pass") != "pass" {
		r.Upstream = proto.CloneOf(up)
		r.Upstream.PassHost, r.Upstream.UpstreamHost = "", ""
	}
}

// free returns an id that no object has yet, and the name of which a file makes it.
func (c *converter) free(kind musterv1.Kind, wanted string, parents ...string) (id, name string) {
	name = wanted
	first := resource.Key{Kind: kind, ID: resource.GeneratedID(append(parents, name)...)}
	for id = first.ID; ; id = resource.GeneratedID(append(parents, name)...) {
		if _, taken := c.places[resource.Key{Kind: kind, ID: id}]; !taken {
			return id, name
		}
		c.repeated[first]++
		name = wanted + "-" + strconv.Itoa(c.repeated[first]+1)
	}
}

// plugins are those of one object.
type plugins map[string]*structpb.Struct

// IsGuard reports whether losing a plugin of APISIX could defeat access control. It is true for
// unknown plugins.
func IsGuard(plugin string) bool { return catalog.IsGuard(plugin) }

// cosmetic are the fields of guards that change only what those hear who are kept out.
var cosmetic = []string{"message", "realm", "rejected_code", "rejected_msg"}

// restricting are the fields of other plugins whose defaults allow more.
var restricting = []string{"allow_origins", "allow_origins_by_regex"}

// add gives an object a plugin as far as the plugin set takes it. Fields that it
// refuses are left out, of guards only the cosmetic ones.
func (c *converter) add(to plugins, where resource.Where, name string, config map[string]any, from *value) {
	if name == closed.Plugin && closed.Is(to) {
		c.left(from, "is skipped while its "+where.String()+" is closed", "")
		return
	}
	guard := IsGuard(name)
	s, err := structpb.NewStruct(listsOf(config).(map[string]any))
	if err != nil {
		c.lose(to, where, name, resource.Problem{Message: err.Error()}, from)
		return
	}
	if c.namespaceOf != nil && followsRegistry(name, s) {
		c.lose(to, where, name, resource.Problem{Message: noRegistries}, from)
		return
	}
	if c.namespaceOf != nil && resource.IsInlineCode(name) { // otherwise code could read and reset the state of another namespace's guards
		s.Fields[resource.StateNamespace] = structpb.NewStringValue(c.namespaceOf(from))
	}
	for {
		refused, warnings := c.plugins.Check(name, where, s).Warnings()
		if len(refused) == 0 {
			for _, p := range warnings {
				if c.notesWarnings && p.Code == resource.CodeUnsupported && strings.HasPrefix(p.Message, "has no effect") {
					c.left(from, strings.TrimSuffix(name+"."+p.Path, ".")+" "+p.Message, p.Hint)
				}
			}
			to[name] = s
			return
		}
		p := refused[0]
		field, _, _ := strings.Cut(strings.ReplaceAll(p.Path, "[", "."), ".")
		if _, given := s.GetFields()[field]; !given || guard && !slices.Contains(cosmetic, field) || slices.Contains(restricting, field) {
			if p.Path != "" {
				p.Message = p.Path + " " + p.Message
			}
			c.lose(to, where, name, p, from)
			return
		}
		c.left(from, name+" is converted without "+p.Path+": "+p.Message, p.Hint)
		if field != "headers" || !dropHeader(s.GetFields()[field].GetStructValue(), p.Path, name == "proxy-rewrite") {
			delete(s.Fields, field)
		}
	}
}

// dropHeader takes the change at a path out of the headers of proxy-rewrite or response-rewrite, and
// reports whether it found one. The path "headers" means all changes but removals. A request header that
// cannot be set is removed instead, since the upstream may trust it.
func dropHeader(headers *structpb.Struct, path string, request bool) (found bool) {
	for _, action := range slices.Sorted(maps.Keys(headers.GetFields())) {
		at, changes := below("headers", action), headers.GetFields()[action]
		whole, list, byName := path == at || path == "headers" && action != "remove", changes.GetListValue(), changes.GetStructValue().GetFields()
		size := len(list.GetValues()) + len(byName)
		for i := range list.GetValues() {
			if path == at+"["+strconv.Itoa(i)+"]" {
				list.Values = slices.Delete(list.Values, i, i+1)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(byName)) {
			if !whole && path != below(at, name) {
				continue
			}
			if delete(byName, name); request && strings.HasPrefix(action, "set") {
				removed := append(headers.GetFields()["remove"].GetListValue().GetValues(), structpb.NewStringValue(name))
				headers.Fields["remove"] = structpb.NewListValue(&structpb.ListValue{Values: removed})
			}
		}
		left := len(list.GetValues()) + len(byName)
		if whole || left == 0 && size > 0 {
			delete(headers.Fields, action)
		}
		found = found || whole || left < size
	}
	return found
}

// lose reports a plugin that was not converted, and closes the object if that is a guard.
func (c *converter) lose(to plugins, where resource.Where, name string, why resource.Problem, from *value) {
	if IsGuard(name) {
		c.close(to, where, name, why.Message, from)
		return
	}
	c.left(from, "the plugin "+name+" is skipped: "+why.Message, why.Hint)
}

// close keeps callers out where a guard is missing. For a consumer or consumer group it only counts
// the guard: see keepsGuards.
func (c *converter) close(to plugins, where resource.Where, guard, reason string, from *value) {
	skipped := "the access control " + guard + " is skipped"
	switch where {
	case resource.WhereService, resource.WhereRoute:
		c.setClosed(to, "its guard "+guard+" was not converted", from)
		c.left(from, skipped+", and its "+where.String()+" responds with 503: "+reason, "add another access control plugin, then remove `mocking`")
	case resource.WhereConsumer:
		c.lostGuards++
		c.left(from, skipped+", and so is its consumer: "+reason, "remove or replace the plugin")
	case resource.WhereConsumerGroup:
		c.lostGuards++
		c.left(from, skipped+", and so are its consumer group and the members: "+reason, "remove or replace the plugin")
	case resource.WhereStreamRoute:
		c.lostGuards++
		c.left(from, skipped+", and its stream route closes all connections: "+reason, "remove or replace it")
	default:
		c.lostGuards++
		c.left(from, skipped+": "+reason, "")
	}
}

// setClosed gives an object the response of a closed one. That takes the place of its own fixed response, which may be what blocks
// a path, so whoever opens the object must learn of it.
func (c *converter) setClosed(to plugins, why string, from *value) {
	if to[closed.Plugin] != nil && !closed.Is(to) {
		c.left(from, "the 503 replaces a fixed response of the same object", "write that response as `mocking` again when you open the object")
	}
	to[closed.Plugin] = closed.Config(why)
}

// closeRoute makes a route that cannot be converted respond with 503. The caller emits it, with a match
// that covers all its requests, so that no wider route takes them.
func (c *converter) closeRoute(r *musterv1.Route, reason string, from *value) {
	if r.Plugins == nil {
		r.Plugins = plugins{}
	}
	c.setClosed(r.GetPlugins(), "the route was not converted", from)
	c.left(from, "its route responds with 503: "+reason, "rewrite the route, then remove `mocking`")
}

// keepsGuards calls convert, which converts the plugins of a consumer or consumer group, and reports
// whether no guard was lost. Otherwise the consumers must be left out, so that their credentials fail.
func (c *converter) keepsGuards(convert func()) bool {
	before := c.lostGuards
	convert()
	return c.lostGuards == before
}

// listsOf makes a configuration one that structpb takes.
func listsOf(v any) any {
	switch v := v.(type) {
	case map[string]any:
		out := maps.Clone(v)
		for name := range out {
			out[name] = listsOf(out[name])
		}
		return out
	case []any:
		out := slices.Clone(v)
		for i := range out {
			out[i] = listsOf(out[i])
		}
		return out
	case []string:
		out := make([]any, len(v))
		for i := range v {
			out[i] = v[i]
		}
		return out
	}
	return v
}
