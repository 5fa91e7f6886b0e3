package translate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/convert"
)

// classedKinds are those that select an IngressClass, and Consumer, which selects a Gateway.
var classedKinds = []string{"Ingress", "ApisixRoute", "ApisixTls", "ApisixConsumer", "ApisixPluginConfig", "ApisixGlobalRule", "Consumer"}

// indexedKinds are those whose objects have steps of their own.
var indexedKinds = slices.Concat(classedKinds, httpKinds)

// The kinds of the topics of facts. Each comment gives the topic's namespace and name, then the value.
const (
	// Stated when targeting.
	targets = "targets" // namespace, kinds of policy and target and the target's name; Key of the policy
	// Stated when indexing, and by Ingresses when converting.
	policyUsers = "policy users" // namespace, kind and name of the policy; Key of an IngressClass or Gateway
	// Stated when indexing.
	hostUsers     = "host users"     // -, host; nil
	gatewayUsers  = "gateway users"  // -, host; nil
	tlsUsers      = "tls users"      // -, host; nil
	hostSettings  = "host settings"  // namespace, host; convert.Host
	aliasSettings = "alias settings" // namespace, alias; convert.Host
	demands       = "demands"        // namespace, -; server name for which it requires client certificates
	pathUsers     = "path users"     // -, host and path; the path as written
	mains         = "mains"          // namespace, host and path; Key
	canaries      = "canaries"       // namespace, host and path; Key
	globalRules   = "global rules"   // namespace, -; Key
	// Stated when converting.
	claims        = "claims"         // namespace or - for all, host; claim
	matches       = "matches"        // namespace or - for all Ingresses, host and match; nil
	uriUsers      = "uri users"      // -, host and URI; uriUse
	pathClaims    = "path claims"    // -, host and path; pathClaim
	notFounds     = "not founds"     // -, host; nil
	portUsers     = "port users"     // -, port; portUse
	consumers     = "consumers"      // -, username; nil
	pluginConfigs = "plugin configs" // -, id; *musterv1.PluginConfig
	globalGuards  = "global guards"  // -, -; *guard
	// Stated when certifying.
	unmetDemands = "unmet demands" // namespace, -; server name
	metDemands   = "met demands"   // -, -; server name
)

// unit is an Ingress or APISIX object of this controller, with what each of its steps leaves for the next.
// An HTTPRoute or GRPCRoute is one with only hosts.
type unit struct {
	*Object
	// class is the Gateway for a Consumer.
	class *Object
	// hosts are the names that it has routes for, or that an ApisixTls lists. They are sorted.
	hosts []string
	// wants are the settings that an Ingress asks for, by the hosts of its rules.
	wants map[string]convert.Host
	// paths are those of an Ingress, by their place in it.
	paths  map[string]path
	canary bool
	// byURI says that the paths of an Ingress compete by their URIs, as those of ApisixRoutes do. They are APISIX's,
	// or an HTTPRoutePolicy gives them conditions and priorities.
	byURI, hasPolicy bool

	converted
	// conflicts are the warnings about its certificates.
	conflicts []string
}

// path is one of an Ingress's rule. Paths with the same topic take the same requests, except that a regular
// expression keeps the final slash, which only written has.
type path struct{ host, text, kind, written string }

// hostSpec has the fields that name hosts, of all classed kinds.
type hostSpec struct {
	Client         *struct{}
	DefaultBackend *struct{}
	Hosts          []string
	HTTP           []struct{ Match struct{ Hosts []string } }
	Rules          []struct {
		Host string
		HTTP struct {
			Paths []struct{ Path, PathType string }
		}
	}
}

// index states the hosts and paths of an object, if it is of this controller.
func (t *translator) index(key Key) {
	delete(t.units, key)
	o := t.cluster.get(key)
	if o != nil && slices.Contains(httpKinds, o.Kind) {
		t.indexRoute(o)
		return
	}
	class := t.classOf(o)
	if class == nil {
		return
	}
	u := &unit{Object: o, class: class, paths: map[string]path{}}
	t.units[key], t.origin = u, originOf(o)
	var parsed struct{ Spec hostSpec }
	_ = json.Unmarshal(o.json, &parsed) // it skips fields of the wrong type, which package convert reports
	u.hosts = parsed.Spec.Hosts
	for _, rule := range parsed.Spec.HTTP {
		u.hosts = append(u.hosts, rule.Match.Hosts...)
	}
	switch o.Kind {
	case "Ingress":
		t.indexIngress(u, parsed.Spec)
	case "ApisixGlobalRule":
		t.state(Key{Kind: globalRules, Namespace: o.Namespace}, key)
	}
	for i, host := range u.hosts {
		u.hosts[i] = strings.ToLower(host)
	}
	u.hosts = slices.Compact(slices.Sorted(slices.Values(u.hosts)))
	for _, host := range u.hosts {
		t.state(Key{Kind: hostUsers, Name: host}, nil)
		if client := u.wants[host].Client; parsed.Spec.Client != nil || (client.CA != "" && !client.Optional) {
			t.state(Key{Kind: demands, Namespace: u.Namespace}, host)
		}
	}
}

func (t *translator) indexIngress(u *unit, spec hostSpec) {
	converter := t.converterFor(u, nil)
	u.wants, u.hasPolicy = converter.Hosts(fileOf(u.Object)), len(t.policiesOf(routePolicy, u.Key())) > 0
	u.byURI = u.hasPolicy || converter.ForAPISIX(u.Annotations)
	for name, value := range u.Annotations {
		on, _ := strconv.ParseBool(strings.TrimSpace(value))
		u.canary = u.canary || (on && strings.HasSuffix(name, "/canary") && len(u.wants) == 0)
	}
	for _, host := range slices.Sorted(maps.Keys(u.wants)) {
		want := u.wants[host]
		t.state(Key{hostSettings, u.Namespace, host}, want)
		if want.TLS {
			t.state(Key{Kind: tlsUsers, Name: host}, nil)
		}
		if host != "" {
			u.hosts = append(u.hosts, host)
		}
		for _, alias := range aliasesOf(want) {
			t.state(Key{aliasSettings, u.Namespace, alias}, convert.Host{TLS: want.TLS, Closed: want.Closed, Passthrough: want.Passthrough, Client: want.Client})
			u.hosts = append(u.hosts, alias)
		}
	}
	if spec.DefaultBackend != nil && (u.canary || len(spec.Rules) == 0) {
		u.paths["spec.defaultBackend"] = path{text: "the default backend", kind: "default"}
	}
	for i, rule := range spec.Rules {
		for j, given := range rule.HTTP.Paths {
			p := path{strings.ToLower(rule.Host), cmp.Or(given.Path, "/"), given.PathType, cmp.Or(given.Path, "/")}
			if p.kind == "Prefix" || (p.text == "/" && p.kind != "Exact") {
				p.text, p.kind = cmp.Or(strings.TrimSuffix(p.text, "/"), "/"), "Prefix"
			}
			u.paths[fmt.Sprintf("spec.rules[%d].http.paths[%d]", i, j)] = p
		}
	}
	for _, p := range u.paths {
		if u.canary {
			t.state(p.topic(canaries, u.Namespace), u.Key())
			continue
		}
		t.state(p.topic(mains, u.Namespace), u.Key())
		if u.byPath(p) {
			t.state(p.topic(pathUsers, ""), p.written)
		}
	}
}

// byPath reports whether the conflicts of a route are those of an Ingress's path, which loses decides. from is the
// path that it is made of, if any.
func (u *unit) byPath(from path) bool {
	return u.Kind == "Ingress" && (!u.byURI || from == path{} || from.kind == "default")
}

func (p path) topic(kind, namespace string) Key {
	return Key{kind, namespace, p.host + " " + p.kind + " " + p.text}
}

func aliasesOf(h convert.Host) []string {
	return strings.Fields(strings.ToLower(strings.ReplaceAll(h.Aliases, ",", " ")))
}

func fileOf(o *Object) convert.File { return convert.File{Name: o.Key().String(), Data: o.json} }

// owner returns the oldest object that names a host. The host belongs to its namespace.
func (t *translator) owner(host string) (origin, bool) {
	return t.oldest(Key{Kind: hostUsers, Name: host})
}

// firstUser is like owner, but counts the routes of the Gateway API too.
func (t *translator) firstUser(host string) (origin, bool) {
	owner, named := t.owner(host)
	if first, found := t.oldest(Key{Kind: gatewayUsers, Name: host}); found && (!named || first.compare(owner) < 0) {
		return first, true
	}
	return owner, named
}

// merged returns what the Ingresses of a namespace ask of a host, as that of a rule or as an alias.
func (t *translator) merged(kind, namespace, host string) (h convert.Host) {
	for _, f := range t.stated(Key{kind, namespace, host}) {
		h = h.Merge(f.value.(convert.Host))
	}
	return h
}

// imposed returns what the namespace of a host asks of the routes of other namespaces.
func (t *translator) imposed(owner origin, host string) convert.Host {
	return t.merged(hostSettings, owner.Namespace, host).Merge(t.merged(aliasSettings, owner.Namespace, host))
}

// settings returns those of a host for the routes of an Ingress: what the host's namespace asks for,
// then what its own does. So other namespaces can change only their own routes.
func (t *translator) settings(u *unit, host string) convert.Host {
	h := t.merged(hostSettings, u.Namespace, host)
	if first, found := t.oldest(Key{Kind: tlsUsers, Name: host}); found && first.compare(t.origin) < 0 {
		h.TLS = true
	}
	owner, named := t.owner(host)
	if named && owner.Namespace != u.Namespace {
		imposed := t.imposed(owner, host)
		if h.Client.CA != "" && !h.Client.Optional && h.Client != imposed.Client {
			h.Closed = cmp.Or(h.Closed, "it requires client certificates, but the TLS settings of "+host+" belong to "+owner.String()+", which is older")
		}
		if u.wants[host].Regex && !imposed.Regex {
			u.warnings = append(u.warnings, "the paths of the namespace "+owner.Namespace+" on "+host+" take precedence over regular expressions, since that namespace uses none")
		}
		h.Client, imposed.Aliases = imposed.Client, t.sharedAliases(u, host, imposed)
		h = imposed.Merge(h)
	}
	// As in ingress-nginx, the host of a rule is no alias. Nor is a host of a third namespace.
	h.Aliases = strings.Join(slices.DeleteFunc(aliasesOf(h), func(alias string) bool {
		first, _ := t.owner(alias)
		taken := (first.Namespace != owner.Namespace && first.Namespace != u.Namespace) || len(t.stated(Key{hostSettings, first.Namespace, alias})) > 0
		if taken && alias != host && slices.Contains(aliasesOf(u.wants[host]), alias) {
			u.warnings = append(u.warnings, "the alias "+alias+" is not served: it is the host of another Ingress")
		}
		return taken
	}), ",")
	return h
}

// sharedAliases returns the aliases of another namespace's host that the routes of an Ingress get too. It
// leaves out those that would lead around the client certificates that the Ingress's namespace requires.
func (t *translator) sharedAliases(u *unit, host string, imposed convert.Host) string {
	return strings.Join(slices.DeleteFunc(aliasesOf(imposed), func(alias string) bool {
		bypass := slices.ContainsFunc(t.stated(Key{Kind: demands, Namespace: u.Namespace}), func(f fact) bool {
			return covers(f.value.(string), host) || covers(f.value.(string), alias)
		})
		if bypass {
			u.warnings = append(u.warnings, "it is not served under the alias "+alias+" of "+host+": its namespace requires client certificates for one of them")
		}
		return bypass
	}), ",")
}

// companions returns the objects that are converted together with one, and that one, by age.
func (t *translator) companions(u *unit) []*Object {
	var topics []Key
	if u.Namespace == t.options.Service.Namespace {
		topics = append(topics, Key{Kind: globalRules, Namespace: u.Namespace})
	}
	for _, p := range u.paths {
		topics = append(topics, p.topic(canaries, u.Namespace))
		if u.canary {
			topics = append(topics, p.topic(mains, u.Namespace))
		} else if p.kind == "Exact" { // among regular expressions it depends on the same Prefix
			topics = append(topics, path{host: p.host, text: p.text, kind: "Prefix"}.topic(mains, u.Namespace))
		}
	}
	objects := map[Key]*Object{u.Key(): u.Object}
	for _, about := range topics {
		for _, f := range t.stated(about) {
			objects[f.Key] = t.get(f.Key)
		}
	}
	return slices.SortedFunc(maps.Values(objects), byAge)
}
