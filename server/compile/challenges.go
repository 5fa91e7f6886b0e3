package compile

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// Data planes respond to ACME's HTTP-01 challenges without knowing their tokens (RFC 8555, section 8.3).

const (
	// challengeRoute is the name of the routes that respond, and challengeHost that of their virtual host.
	// The names of other virtual hosts have a bar or a star.
	challengeRoute = "acme-challenge"
	challengeHost  = RouteConfig + "/" + challengeRoute
	// tokenPath admits only base64url, because the response repeats the token.
	tokenPath = `/\.well-known/acme-challenge/[\w-]+`
	// namesPerChallengeRoute keeps a regular expression of the longest names below maxRegexSize.
	namesPerChallengeRoute = 500
)

// challenges is what a compilation keeps for the responses. It is immutable.
type challenges struct {
	// claims are by name. Those of owned ssls come first, and the first decides the response.
	claims map[string][]httpClaim
	// filters is the typed_per_filter_config of the routes that respond.
	filters map[string]*anypb.Any
}

// httpClaim is an ssl's claim to a name that may be validated by HTTP-01.
type httpClaim struct {
	ssl resource.Key
	// path is the name's place in the ssl as it is written.
	path, owner, issuer string
	// thumbprint is empty until the issuer has an account.
	thumbprint string
}

// compileChallenges compiles the virtual host for the claimed names. shared are the filters of the route configuration.
func (t *txn) compileChallenges(shared map[string]*anypb.Any) {
	claims, key := t.httpClaims(), Key{wire.VirtualHostType, challengeHost}
	t.challenges = nil
	if len(claims) > 0 {
		t.challenges = &challenges{claims, challengeFilters(shared)}
	}
	var domains []string
	var origins []resource.Key
	accounts := map[string][]string{} // the names, by thumbprint
	for _, name := range slices.Sorted(maps.Keys(claims)) {
		if c := claims[name][0]; c.thumbprint != "" {
			// With a slash before the star, it could be the domain of a user's virtual host.
			domains, origins = append(domains, name+challengeDirectory+"*"), append(origins, c.ssl)
			accounts[c.thumbprint] = append(accounts[c.thumbprint], name)
		}
	}
	if len(domains) == 0 {
		t.drop(key)
		return
	}
	// The account with the most names comes last, and needs no condition on the host.
	thumbprints := slices.SortedFunc(maps.Keys(accounts), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(accounts[a]), len(accounts[b])), strings.Compare(a, b))
	})
	var routes []byte
	for _, thumbprint := range thumbprints[:len(thumbprints)-1] {
		for names := range slices.Chunk(accounts[thumbprint], namesPerChallengeRoute) {
			routes = append(routes, t.challenges.route(thumbprint, names)...)
		}
	}
	routes = append(routes, t.challenges.route(thumbprints[len(thumbprints)-1], nil)...)
	v := newVirtualHost(challengeHost, commonRoutes{first: string(routes) + t.redirect, notFound: t.notFound()}, 0, 0, domains...)
	for _, ssl := range origins {
		v.origin(ssl)
	}
	r := v.finish()
	r.Key, r.View = key, ViewDelta
	t.put(r)
}

// httpClaims returns the claims of the enabled ssls by name, and refuses a name with two issuers.
func (t *txn) httpClaims() map[string][]httpClaim {
	claims := map[string][]httpClaim{}
	for e := range t.view.All(musterv1.Kind_KIND_SSL) {
		for i, c := range claim.Of(e.Resource.GetSsl()) {
			secret := c.Secret(t.view.Secret)
			usesDNS := isWildcard(c.Name) || (secret.Source == claim.Issued && secret.Thumbprint == "")
			if usesDNS || !serves(e.Resource.GetSsl()) {
				continue
			}
			own, at := httpClaim{e.Key, "snis[" + itoa(i) + "]", e.Owner(), c.Issuer, secret.Thumbprint}, len(claims[c.Name])
			for _, other := range claims[c.Name] {
				// A change of either may be the cause. Without secrets, as in lint, nothing tells how the issuers validate.
				if other.issuer != own.issuer && secret.Source != "" {
					t.problem(own.ssl, own.conflictWith(other))
					t.problem(other.ssl, other.conflictWith(own))
				}
			}
			if own.owner != "" {
				at = 0
			}
			claims[c.Name] = slices.Insert(claims[c.Name], at, own)
		}
	}
	return claims
}

// conflictWith returns a problem that is tolerated in a stored ssl, whose certificates must stay in service.
func (c httpClaim) conflictWith(other httpClaim) resource.Problem {
	return resource.Problem{
		Path: c.path, Code: resource.CodeConflict, Warning: true,
		Message: fmt.Sprintf("%s asks the issuer %s for the same name, and data planes can respond to the HTTP-01 challenges of only one", other.ssl, other.issuer),
		Hint:    "use the same issuer in both; if one issuer uses DNS-01, wait for its certificate before you add the other ssl",
	}
}

// challengeFilters switches off the filters that run for all routes, except those for logs and metrics. The route configuration
// changes response headers after the route does, so a filter must have the last word.
func challengeFilters(shared map[string]*anypb.Any) map[string]*anypb.Any {
	filters, off := map[string]*anypb.Any{}, packed(&routev3.FilterConfig{Disabled: true})
	for name := range shared {
		if name != wire.LogMetadata && name != plugin.GlobalPrefix+plugin.Prometheus {
			filters[name] = off
		}
	}
	private := &mutationrulesv3.HeaderMutation_RemoveOnMatch{KeyMatcher: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: wire.PrivateHeaderPrefix}}}
	filters["response-rewrite"] = packed(&headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: []*mutationrulesv3.HeaderMutation{
		{Action: &mutationrulesv3.HeaderMutation_RemoveOnMatch_{RemoveOnMatch: private}},
		setHeader("content-type", "text/plain"), setHeader("x-content-type-options", "nosniff"),
	}}})
	return filters
}

// route returns the encoded route that responds for an account. Without names it takes every host.
func (c *challenges) route(thumbprint string, names []string) []byte {
	when, match := &conditions{}, &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: tokenPath}}}
	when.header(":method", exactly("GET"), false)
	if names != nil {
		when.header(wire.HostHeader, matching("(?i)"+alternatives(names)), false)
	}
	when.apply(match)
	body := inline("%CEL(" + wire.LastSegmentExpression + ")%." + thumbprint)
	return encodedRoutes(&routev3.Route{
		Name: challengeRoute, Match: match, TypedPerFilterConfig: c.filters,
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{
			Status: 200, BodyFormat: &corev3.SubstitutionFormatString{Format: &corev3.SubstitutionFormatString_TextFormatSource{TextFormatSource: body}},
		}},
	})
}

// compileChallengeNodes adds the response to the virtual hosts of routes in the challenge directory of a claimed name, which data
// planes prefer to challengeHost. It builds only those again that the transaction has built, or all if the claims were read again.
func (t *txn) compileChallengeNodes() {
	if t.challenges == nil && t.from.challenges == nil {
		return
	}
	visit := func(_ []byte, n *node) bool {
		key := Key{wire.VirtualHostType, virtualHostName(n.host, n.path)}
		if _, built := t.touched[key]; built || t.challenges != t.from.challenges {
			r := t.challengeNode(n)
			r.Key, r.View = key, ViewDelta
			t.put(r)
		}
		return false
	}
	t.after.byPath.Root().WalkPrefix([]byte(challengeDirectory+"\x00"), visit)
	t.after.byPath.Root().WalkPrefix([]byte(challengeDirectory+"/"), visit)
}

// challengeNode builds the virtual host of a node in the challenge directory. The routes for tokens precede the response, but no
// route of another owner does. So the order of writing does not matter, and neither does a rollback or the end of a rollout.
func (t *txn) challengeNode(n *node) Resource {
	common := commonRoutes{first: t.redirect, notFound: t.notFound()}
	if t.challenges == nil || t.challenges.claims[n.host] == nil {
		return t.after.nodeHost(n, common)
	}
	claims, blocked := t.challenges.claims[n.host], false
	for _, p := range t.after.gather(n.host, n.path) {
		rival := slices.IndexFunc(claims, func(c httpClaim) bool { return c.owner != "" && c.owner != p.owner })
		blocked = blocked || rival >= 0
		if !p.takesTokens() {
			continue
		}
		if !blocked {
			common.after = p
		}
		if p.node() == n.path && (rival >= 0 || !blocked) {
			t.reportTaker(p, claims[max(rival, 0)], rival >= 0)
		}
	}
	if claims[0].thumbprint == "" {
		return t.after.nodeHost(n, common)
	}
	common.inserted = t.challenges.route(claims[0].thumbprint, nil)
	if common.after == nil {
		common.first = string(common.inserted) + common.first
	}
	r := t.after.nodeHost(n, common)
	r.Origins = append(r.Origins, claims[0].ssl)
	return r
}

// takesTokens reports whether the pattern lies in the challenge directory, and may match a token there.
func (p pattern) takesTokens() bool {
	literal := p.literal
	if !p.exact {
		literal += "x"
	}
	matches, _ := regexp.MatchString("^"+tokenPath+"$", literal) // the expression is valid
	return matches
}

// reportTaker tells the writers of a route for tokens and of the claiming ssl which of the two responds. It refuses a new route for
// the name of another owner.
func (t *txn) reportTaker(p *placement, c httpClaim, otherOwner bool) {
	route, _ := t.view.Get(p.route)
	problem := resource.Problem{
		Object: t.changedFor(route.Resource.GetRoute()), Code: resource.CodeConflict, Warning: true,
		Message: fmt.Sprintf("%s takes the HTTP-01 challenges of %s, so %s may get no certificate for that name", p.route, p.tier, c.ssl),
		Hint:    "remove the host or the path " + challengeDirectory + " from the route: data planes respond to the challenges themselves",
	}
	if otherOwner {
		problem.Message = fmt.Sprintf("%s cannot have the HTTP-01 challenges of %s: they belong to %s of the owner %s", p.route, p.tier, c.ssl, c.owner)
	}
	if problem.Object == p.route {
		problem.Path = "uris"
	}
	wasThere := slices.ContainsFunc(t.from.tree.neighbours(p), func(q *placement) bool { return q.route == p.route && q.owner == p.owner })
	if otherOwner && !wasThere && problem.Object.ID != "" {
		t.problem(problem.Object, problem)
		return
	}
	t.warn(problem.Object, resource.Problems{problem})
	problem.Object, problem.Path = c.ssl, c.path
	t.warn(c.ssl, resource.Problems{problem})
}
