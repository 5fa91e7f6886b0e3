package compile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/expr"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// difference is a warning about a field of an upstream.
type difference struct{ field, message, hint string }

// at returns the warning for an upstream that is defined in owner, at path; none for the zero difference.
func (d difference) at(owner resource.Key, path string) resource.Problems {
	if d == (difference{}) {
		return nil
	}
	return resource.Problems{{
		Object: owner, Path: strings.TrimPrefix(path+"."+d.field, "."), Code: resource.CodeUnsupported, Message: d.message, Hint: d.hint, Warning: true,
	}}
}

// missedNodes warns of nodes that Envoy's retries may not reach.
func missedNodes(u *musterv1.Upstream) difference {
	weights, sizes, retries := weightsOf(u), tierSizes(u), int(retriesOf(u))
	switch {
	case u.GetChecks() != nil || retries == 0:
	case u.GetDiscoveryType() == discovery.DNS && u.GetType() == "chash":
		return difference{"service_name", "with type chash, Envoy does not retry on SRV records of a lower priority", "if there are any, add checks.active, which takes failed nodes out"}
	case len(weights) < 2:
	case len(sizes) < 2:
		if slices.Max(weights)/slices.Min(weights) > mostPicks {
			return difference{"nodes", "the weights differ so much that Envoy's retries may miss the lightest node", "give that node a lower priority instead"}
		}
	case u.GetType() == "chash":
		return difference{"nodes", "with type chash, Envoy does not retry on nodes of a lower priority", "add checks.active, which takes failed nodes out"}
	case missesNodes(sizes, retries) && (u.Retries == nil || retries >= len(weights)-1):
		return difference{
			"retries", "is too low for Envoy to try every node, because it gives each priority as many tries as the first has nodes",
			fmt.Sprintf("set it to %d, or add checks.active", retriesForAll(sizes)),
		}
	}
	return difference{}
}

// checkUpstream warns of where the route's use of an upstream differs from APISIX's. The upstream is defined in owner, at path.
func (c *routeCompiler) checkUpstream(up *routeUpstream, owner resource.Key, path string, o *plugin.Output) {
	u := up.Upstream
	c.warnings = slices.Concat(c.warnings, up.unweighted.at(owner, path), up.missed.at(owner, path))
	warn := func(field, message, hint string) {
		c.warnings = append(c.warnings, difference{field, message, hint}.at(owner, path)...)
	}
	if o.Tuning.Breaker != nil && up.several {
		warn(nodesField(u), "api-breaker counts failures for each node and rejects requests only when all have failed; APISIX counts them for each URI",
			"allow for that in unhealthy.failures")
	}
	if o.Tuning.Breaker != nil && u.GetChecks().GetPassive() != nil {
		warn("checks.passive", "has no effect on a route with api-breaker, which replaces it; APISIX applies both", "remove one of them")
	}
	if hashes(u, "host") {
		warn("key", "Envoy hashes the host with the client's capitals; APISIX lowers them", "")
	}
	if hashes(u, "query_string") && u.GetHashOn() != "vars_combinations" {
		warn("key", "all requests without a query go to one node; APISIX hashes their client's address", "hash a parameter, such as arg_user")
	}
	if sch, _ := schemeOf(u); sch.http2 && o.PerFilter[plugin.BodyLimit] != nil {
		warn("scheme", "client-control holds a gRPC call until the client has sent all its messages, so bidirectional streams stall",
			"use a route without the plugin for streams")
	}
}

// nodesField returns the field that determines the nodes of an upstream.
func nodesField(u *musterv1.Upstream) string {
	if followsRegistry(u) {
		return "service_name"
	}
	return "nodes"
}

// unweightedNodes warns of a priority whose nodes all have weight 0.
func unweightedNodes(u *musterv1.Upstream) difference {
	priorities := map[int32]bool{}
	for _, n := range u.GetNodes() {
		priorities[n.GetPriority()] = true
	}
	if len(priorities) == len(tierSizes(u)) {
		return difference{}
	}
	return difference{"nodes", "nodes with weight 0 get no requests; in APISIX they do if all nodes of their priority have weight 0", "give one of them a weight, or remove them"}
}

// weightsOf returns the weights of the nodes that get requests.
func weightsOf(u *musterv1.Upstream) (weights []int64) {
	for _, n := range u.GetNodes() {
		if weight(n) > 0 {
			weights = append(weights, int64(weight(n)))
		}
	}
	return weights
}

// missesNodes reports whether the retries end before each priority has had as many tries as it has nodes.
func missesNodes(sizes []int, retries int) bool {
	for i, size := range sizes {
		round, try := (size-1)/sizes[0], (size-1)%sizes[0] // of the priority's last node
		if (round*len(sizes)+i)*sizes[0]+try > retries {
			return true
		}
	}
	return false
}

// streamDifferences is missedNodes for a stream route. Envoy's TCP proxy retries on whichever node
// the balancer picks next, even the one that has failed.
func streamDifferences(u *musterv1.Upstream, owner resource.Key, path string) resource.Problems {
	weights, retries := weightsOf(u), int64(connectAttempts(u))-1
	message := "Envoy does not retry the connections of stream routes on nodes of a lower priority"
	switch {
	case u.GetChecks() != nil || retries == 0:
		return nil
	case u.GetDiscoveryType() == discovery.DNS:
		message += ", which SRV records can have"
	case len(weights) < 2:
		return nil
	case len(tierSizes(u)) < 2:
		others := -slices.Max(weights)
		for _, w := range weights {
			others += w
		}
		if slices.Max(weights)/others < retries {
			return nil
		}
		message = "Envoy retries the connections of stream routes by weight, so all tries may go to the heaviest node"
	}
	return difference{nodesField(u), message, "add checks.active, which takes failed nodes out"}.at(owner, path)
}

// hashes reports whether an upstream chooses its node by a variable.
func hashes(u *musterv1.Upstream, variable string) bool {
	switch on := u.GetHashOn(); {
	case u.GetType() != "chash":
		return false
	case on == "vars_combinations":
		return slices.Contains(catalog.References(u.GetKey()), variable)
	default:
		return (on == "" || on == "vars") && cmp.Or(u.GetKey(), "remote_addr") == variable
	}
}

func (c *routeCompiler) warn(object resource.Key, path, message, hint string) {
	c.warnings = append(c.warnings, resource.Problem{Object: object, Path: path, Code: resource.CodeUnsupported, Message: message, Hint: hint, Warning: true})
}

// checkReadTimeout warns of a read timeout that the send timeout extends. The upstream is defined in owner, at path.
func (c *routeCompiler) checkReadTimeout(u *musterv1.Upstream, owner resource.Key, path string) {
	read := c.route.GetTimeout().GetRead()
	if read > 0 {
		owner, path = c.key, ""
	} else {
		read = u.GetTimeout().GetRead()
	}
	if idle := c.idleTimeout(u); read > 0 && seconds(read, 0) < idle {
		c.warn(owner, strings.TrimPrefix(path+".timeout.read", "."),
			"the send timeout of "+idle.String()+" applies instead: the larger of the two is the idle timeout of a request", "set send to the same value")
	}
}

// checkUpgrades warns of conditions on http_upgrade that name an upgrade which the route does not take.
// negated says that the route is for the requests that do not match vars.
func (c *routeCompiler) checkUpgrades(vars []resource.Condition, negated bool, o *plugin.Output) {
	for _, v := range vars {
		c.checkUpgrades(v.All, negated != strings.HasPrefix(v.Logic, "!"), o)
		if !strings.EqualFold(v.Var, "http_upgrade") {
			continue
		}
		websocket, other := upgradesOf(v)
		if other {
			c.warn(c.key, "vars"+v.Path, "upgrades to other protocols than WebSocket are not proxied, and conditions do not see their Upgrade header; in APISIX they do",
				"compare with websocket only, or use a stream route")
		}
		switch excluded := negated != (v.Negated != (v.Op == "~=")); {
		case !websocket || excluded:
		case o.Answered():
			c.warn(c.key, "vars"+v.Path, "matches WebSocket handshakes, which get 403 on a route that responds itself; in APISIX they get its response", "")
		case !c.enablesWebSockets():
			c.warn(c.key, "vars"+v.Path, "matches WebSocket handshakes, which get 403 without enable_websocket; APISIX forwards them as ordinary requests", "set enable_websocket: true")
		}
	}
}

// upgradesOf reports which protocols the operand of a comparison names. A regular expression names another
// one if it matches a common one, or does not match WebSocket.
func upgradesOf(v resource.Condition) (websocket, other bool) {
	if v.Op == "~~" || v.Op == "~*" {
		v.Negated = false
		holds := expr.Compile([]resource.Condition{v})
		matches := func(protocol string) bool { return holds.Hold(func(string) string { return protocol }) }
		websocket = matches("websocket") || matches("WebSocket")
		return websocket, (!websocket && !matches("")) || slices.ContainsFunc([]string{"h2c", "tcp", "SPDY/3.1", "spdy/3.1", "TLS/1.2"}, matches)
	}
	for _, value := range append([]*structpb.Value{v.Value}, v.Value.GetListValue().GetValues()...) {
		is := strings.EqualFold(value.GetStringValue(), "websocket")
		websocket, other = websocket || is, other || (!is && value.GetStringValue() != "")
	}
	return websocket, other
}

// The pseudo-variables under which the index (established.go) lists the plugins of global rules that treat a
// route's own responses differently from APISIX.
const (
	corsOfRules   = "cors"
	guardsOfRules = "before-redirects"
)

// pseudoVariable returns the pseudo-variable for a plugin of a global rule, "" if it has none.
func pseudoVariable(p plugin.Configured) string {
	switch {
	case p.Disabled():
	case p.Name == "cors":
		return corsOfRules
	case p.Name == plugin.RealIP:
		return realIPOfRules
	case strings.HasSuffix(p.Name, "-restriction"), p.IsLocalLimit():
		return guardsOfRules
	}
	return ""
}

// checkCombinations warns of plugins that differ from APISIX's because of the route, its upstream or global
// rules. o is what all plugins compile to. It returns the route's index entries.
func (c *routeCompiler) checkCombinations(configs []plugin.Configured, o *plugin.Output) []plugin.Part {
	var parts []plugin.Part
	for _, p := range configs {
		if p.Disabled() {
			continue
		}
		warn := func(message, hint string) { c.warn(p.Origin, "plugins."+p.Name, message, hint) }
		// besideRule warns at both plugins, since only the warnings of changed objects are shown.
		besideRule := func(variable, message, hint string) {
			parts = append(parts, plugin.Part{Name: readsPrefix + variable})
			for _, entry := range partsAt(c.index.Root(), "\x00"+setsPart(musterv1.Kind_KIND_GLOBAL_RULE, variable)+"\x00") {
				id, name, _ := strings.Cut(string(entry.config), " ")
				rule, text := resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE, ID: id}, fmt.Sprintf(message, name, p.Name)
				if name != "cors" || !c.allowsAllOrigins(rule) {
					warn(text, hint)
					c.warn(rule, "plugins."+name, text, hint)
				}
			}
		}
		if (p.Name == "redirect" || p.Name == "mocking") && o.Preflight == "" {
			besideRule(corsOfRules, "%s in a global rule adds no headers to the responses of %s; in APISIX it does", "add cors to the routes with that plugin")
		}
		switch {
		case p.Name == "redirect":
			besideRule(guardsOfRules, "%s in a global rule runs before a route's %s; APISIX redirects first", "")
		case p.Name == "cors" && slices.Contains(c.route.GetMethods(), "OPTIONS"):
			c.warn(c.key, "methods", "OPTIONS requests that are not preflights are handled like other requests; in APISIX cors responds to them with 200",
				"a preflight needs no OPTIONS here: it matches the route for the method that it announces")
		case p.Name == plugin.RealIP && hashes(c.upstreamOfRoute(), "remote_addr"):
			warn("the upstream hashes the connection's address; in APISIX it hashes the one from this plugin", "list the proxies in the group's settings under trusted_proxies instead")
		case p.Name == "traffic-split" && c.route.GetTimeout().GetConnect() > 0 && slices.ContainsFunc(o.Splits, leavesRoute):
			warn("the route's timeout.connect does not apply to the upstreams of this plugin", "set timeout.connect on each of them")
		case p.Name == "proxy-mirror" && o.Rewrite.ChangesPath() && !strings.HasPrefix(p.Config.GetFields()["host"].GetStringValue(), "grpc"):
			warn("the mirror gets the path that proxy-rewrite has made; in APISIX it gets the client's", "have the mirror accept the upstream's paths")
		case p.Name == "api-breaker" && c.hasManyPaths():
			warn("counts failures for the whole route, so one failing path closes the others; APISIX counts them for each URI", "give each URI its own route")
		case p.Name == "limit-conn" && o.Tuning.MaxRequests > 0 && !strings.Contains(p.Config.GetFields()["key"].GetStringValue(), "route_") && c.shared(p.Origin):
			warn("each route counts separately; in APISIX the routes that get the plugin from here share one counter", "set policy: group")
		}
	}
	return parts
}

// allowsAllOrigins reports whether the cors of a global rule gives every response the same headers, also those of other plugins.
func (c *routeCompiler) allowsAllOrigins(rule resource.Key) bool {
	e, found := c.view.Get(rule)
	if !found {
		return false
	}
	fields := e.Served().GetGlobalRule().GetPlugins()["cors"].GetFields()
	return fields["allow_origins_by_regex"] == nil && (fields["allow_origins"] == nil || fields["allow_origins"].GetStringValue() == "*")
}

// hasManyPaths reports whether the route matches more than one path.
func (c *routeCompiler) hasManyPaths() bool {
	uris := c.route.GetUris()
	return len(uris) != 1 || !parsePattern("", uris[0]).exact
}

func leavesRoute(s plugin.Split) bool {
	return slices.ContainsFunc(s.To, func(to plugin.Share) bool { return to.Weight > 0 && (to.ID != "" || to.Upstream != nil) })
}

// upstreamOfRoute returns the reduced upstream of the route or else of its service, nil if there is none.
func (c *routeCompiler) upstreamOfRoute() *musterv1.Upstream {
	up, _ := c.ownUpstream()
	if up == nil {
		up, _ = c.inheritedUpstream()
	}
	if up == nil {
		return nil
	}
	return up.Upstream
}

// shared reports whether an object is a service or plugin config that another route uses too.
func (c *routeCompiler) shared(object resource.Key) bool {
	if object == c.key {
		return false
	}
	users := c.view.Referrers(object)
	if object.Kind == musterv1.Kind_KIND_SERVICE {
		users = c.view.RoutesOf(object.ID)
	}
	for e := range users {
		if e.Key != c.key {
			return true
		}
	}
	return false
}
