package compile

import (
	"maps"
	"net"
	"regexp"
	"slices"
	"strings"

	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// Hosts that require client certificates are refused over plain HTTP by RBAC policies in the route configuration. So the
// refusal holds for every route, listener and open connection, and changes no listener.

const (
	// challengeDirectory holds the tokens of ACME's HTTP challenge (RFC 8555, section 8.3).
	challengeDirectory = "/.well-known/acme-challenge"
	// challengePath matches a token there. It admits no query, escape, parameter or further segment, which an
	// upstream could read as another path.
	challengePath = `/\.well-known/acme-challenge/[\w-][\w.-]*`

	// The values of wire.PlainHTTP in a route's metadata.
	redirectsToHTTPS = "redirect"
	noChallenges     = "no-challenges"

	// namesPerRegex is how many hosts share a regular expression. Every request is compared with all of them.
	namesPerRegex = 32
)

// securedNames says of each server name whether its ssl refuses plain HTTP.
type securedNames map[string]bool

// securedNamesOf returns the names of the group's ssls, and those of the ssls that listeners have of their own. An ssl
// that cannot be served still has its names.
func securedNamesOf(v state.View) (group, own securedNames) {
	group, own = securedNames{}, securedNames{}
	for e := range v.All(musterv1.Kind_KIND_SSL) {
		s, names := e.Served().GetSsl(), group
		if ofListeners(s) {
			names = own
		}
		if !serves(s) || (ofListeners(s) && !isReferredTo(v, e)) {
			continue
		}
		for _, sni := range snisOf(s) {
			name := coveringHost(sni)
			names[name] = names[name] || (s.GetClient() != nil && !s.GetClient().GetAllowPlainHttp())
		}
	}
	for name := range group {
		own[name] = false // the group's ssl decides
	}
	return group, own
}

func isReferredTo(v state.View, e *state.Entry) bool {
	for range v.Referrers(e.Key) {
		return true
	}
	return false
}

// refuse reports whether the most specific name of a Host refuses plain HTTP.
func (n securedNames) refuse(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	for _, name := range tiersOf(strings.TrimRight(lower(host), ".")) {
		if refuses, found := n[name]; found {
			return refuses
		}
	}
	return n[defaultSNI]
}

// hosts matches the requests that refuse reports.
func (n securedNames) hosts(m *meter) (rules []*rbacconfigv3.Permission) {
	var secured []string
	open := map[string][]string{} // by the wildcards above them
	for _, name := range slices.Sorted(maps.Keys(n)) {
		if n[name] {
			secured = append(secured, name)
			continue
		}
		for i := range len(name) + 1 {
			if above := "*" + name[i:]; n[above] {
				open[above] = append(open[above], name)
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(open)) {
		rules = append(rules, hostsExcept(name, open[name]))
		m.planMessage(resource.Key{Kind: musterv1.Kind_KIND_SSL}, rules[len(rules)-1])
	}
	return append(rules, hostsLike(slices.DeleteFunc(secured, func(name string) bool { return open[name] != nil }))...)
}

// hostsExcept is hostsLike for one name, without the well-formed Hosts of other names.
func hostsExcept(name string, others []string) *rbacconfigv3.Permission {
	rule := hostsLike([]string{name})[0]
	if len(others) == 0 {
		return rule
	}
	return allRules(rule, notRule(anyRule(hostsNamed(others, "", `[^:@,]*`, `(?::[0-9]*)?`))))
}

// hostsLike matches every Host that an upstream may take for one of the names, also malformed ones, which routes
// without a host serve. Envoy joins repeated Host lines with commas.
func hostsLike(names []string) []*rbacconfigv3.Permission {
	return hostsNamed(names, `(?:.*[@,])?`, ".*", `\.*(?:[:,].*)?`)
}

// hostsNamed matches the Host by names between two regular expressions. A third replaces the `*` of wildcards.
func hostsNamed(names []string, before, star, after string) (rules []*rbacconfigv3.Permission) {
	for some := range slices.Chunk(names, namesPerRegex) {
		regex := strings.ReplaceAll(alternatives(some), `\*`, star)
		rules = append(rules, headerRule(":authority", matching("(?i)"+before+"(?:"+regex+")"+after)))
	}
	return rules
}

// plainHTTPRefusals returns the configurations of filters that refuse plain HTTP, none if no ssl does.
func (t *txn) plainHTTPRefusals() map[string]*anypb.Any {
	group, own := securedNamesOf(t.view)
	encrypted := []string{ListenerHTTPS}
	for e := range t.view.All(musterv1.Kind_KIND_LISTENER) {
		if e.Key.ID != ListenerHTTPS && e.Served().GetListener().GetProtocol() == ListenerHTTPS {
			encrypted = append(encrypted, e.Key.ID)
		}
	}
	exempt := anyRule([]*rbacconfigv3.Permission{
		markRule(redirectsToHTTPS),
		allRules(headerRule(":path", matching(challengePath)), headerRule(":method", oneOf([]string{"GET", "HEAD"})),
			notRule(headerRule("upgrade", matching(".*"))), notRule(markRule(noChallenges))),
	})
	policies := map[string]*rbacconfigv3.Policy{}
	add := func(name string, names securedNames, state string, secure *matcherv3.StringMatcher) {
		if hosts := names.hosts(t.meter); len(hosts) > 0 {
			// The name holds the status and the body: see refusals.
			policies["403:"+name+`{"error":"client_certificate_required"}`] = &rbacconfigv3.Policy{
				Permissions: []*rbacconfigv3.Permission{allRules(anyRule(hosts), notRule(exempt))},
				Principals:  []*rbacconfigv3.Principal{notInState(state, secure)},
			}
		}
	}
	// Chains that verify clients are named after their ssl, and client-certificates checks that it is the host's.
	add("plain-http", group, FilterChainKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: sslSecret("")}})
	// Another listener may serve the name of a listener's own ssl with another certificate.
	add("plain-listener", own, ListenerKey, oneOf(encrypted))
	if len(policies) == 0 {
		return nil
	}
	config := packed(&rbacv3.RBACPerRoute{Rbac: &rbacv3.RBAC{Rules: &rbacconfigv3.RBAC{Action: rbacconfigv3.RBAC_DENY, Policies: policies}}})
	// The first filter precedes authentication. Draining chains of releases before 0.4 have only the second.
	return map[string]*anypb.Any{plugin.GlobalPrefix + "uri-blocker": config, plugin.GlobalPrefix + "ip-restriction": config}
}

// markRedirect exempts the route of an answer if that only leads to HTTPS.
func (c *routeCompiler) markRedirect(route *routev3.Route, a plugin.Answer) {
	if a.Redirect.GetSchemeRedirect() == "https" || (a.Status/100 == 3 && a.Body == "" && strings.HasPrefix(a.Headers["location"], "https://")) {
		c.mark(route, redirectsToHTTPS)
	}
}

// markNoChallenges is for a route that rewrites the path or responds itself. If it takes challenges among other requests,
// they are not exempt: they would get the content of other paths.
func (c *routeCompiler) markNoChallenges(route *routev3.Route, p pattern) {
	if !p.exact && len(p.literal) < len(challengeDirectory) && strings.HasPrefix(challengeDirectory, p.literal) {
		c.mark(route, noChallenges)
	}
}

func (c *routeCompiler) mark(route *routev3.Route, value string) {
	setRouteMetadata(route, wire.PlainHTTP, &structpb.Struct{Fields: map[string]*structpb.Value{wire.PlainHTTP: structpb.NewStringValue(value)}})
}

// markRule matches the requests of routes with a mark.
func markRule(value string) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_SourcedMetadata{SourcedMetadata: &rbacconfigv3.SourcedMetadata{
		MetadataSource: rbacconfigv3.MetadataSource_ROUTE,
		MetadataMatcher: &matcherv3.MetadataMatcher{
			Filter: wire.PlainHTTP,
			Path:   []*matcherv3.MetadataMatcher_PathSegment{{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: wire.PlainHTTP}}},
			Value:  &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_StringMatch{StringMatch: exactly(value)}},
		},
	}}}
}

// refusesPlainHTTP reports whether the policies refuse the traced request, which a route has matched.
func (t *requestTrace) refusesPlainHTTP(route *routev3.Route) bool {
	if t.req.TLS {
		return false
	}
	mark := route.GetMetadata().GetFilterMetadata()[wire.PlainHTTP].GetFields()[wire.PlainHTTP].GetStringValue()
	challenge := slices.Contains([]string{"GET", "HEAD"}, t.req.Method) && !strings.Contains(t.req.Target, "?") &&
		!slices.ContainsFunc(t.req.Headers, func(h [2]string) bool { return strings.EqualFold(h[0], "upgrade") }) &&
		regexp.MustCompile("^"+challengePath+"$").MatchString(t.match.Path)
	if mark == redirectsToHTTPS || (challenge && mark != noChallenges) {
		return false
	}
	group, own := securedNamesOf(t.view)
	return group.refuse(t.req.Host) || own.refuse(t.req.Host)
}
