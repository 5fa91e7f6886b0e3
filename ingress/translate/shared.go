package translate

import (
	"math"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// uriUse describes a route for a host and URI. Among such routes data planes go by priority and
// conditions, but between namespaces age must decide.
type uriUse struct {
	namespace string
	// ingress is set if its conflicts with other such routes are up to loses.
	ingress bool
	// partial is set if the route takes only some of the requests. Only then do the other fields matter.
	partial  bool
	priority int64
	methods  string
}

// pathClaim is what a path of an Ingress takes.
type pathClaim struct {
	namespace string
	precedence.Claim
}

// claimOf returns the claim of a route for a host and URI, and its topic. It reports false unless the route is
// made of a path of an Ingress, and takes all its requests.
func claimOf(u *unit, from path, r *musterv1.Route, host, uri string) (_ precedence.Claim, topic Key, _ bool) {
	claim := precedence.ClaimOf(r, uri, from.written)
	return claim, Key{Kind: pathClaims, Name: strings.ToLower(host) + " " + claim.Path()}, from.written != "" && !u.hasPolicy
}

// pathOwner returns the older Ingress of another namespace from which a route would take requests for the same path.
func (t *translator) pathOwner(u *unit, from path, r *musterv1.Route, host, uri string) (owner origin) {
	claim, topic, _ := claimOf(u, from, r, host, uri)
	if from.written == "" {
		return origin{}
	}
	for _, f := range t.stated(topic) {
		older := f.value.(pathClaim)
		if older.namespace == u.Namespace || f.compare(t.origin) > 0 {
			break
		}
		if claim.Takes(older.Claim) {
			return f.origin
		}
	}
	return origin{}
}

// parameterName matches the names in a URI, which do not affect what it matches.
var parameterName = regexp.MustCompile(`(/[:*])[^/]+`)

func uriTopic(host, uri string) Key {
	if _, parameters := resource.SplitURI(uri); parameters != "" {
		uri = parameterName.ReplaceAllString(uri, "$1")
	}
	if plain, err := url.PathUnescape(strings.ReplaceAll(uri, "%2A", "%252A")); err == nil {
		uri = plain
	}
	return Key{Kind: uriUsers, Name: strings.TrimSuffix(strings.ToLower(host), ".") + " " + uri}
}

func hasConditions(r *musterv1.Route) bool { return precedence.Conditions(r) > 0 }

// stateURIs states which requests a route takes. from is the path of an Ingress that it is made of, if any.
func (t *translator) stateURIs(u *unit, from path, r *musterv1.Route) {
	whole := uriUse{namespace: u.Namespace, ingress: u.byPath(from)}
	if whole.ingress && resource.RoutePriority(r) < 0 { // it is for what no path matches
		return
	}
	part := uriUse{whole.namespace, whole.ingress, true, resource.RoutePriority(r), strings.Join(r.Methods, " ")}
	for _, host := range hostsOf(r) {
		for _, uri := range r.Uris {
			if claim, topic, claims := claimOf(u, from, r, host, uri); claims {
				t.state(topic, pathClaim{u.Namespace, claim})
			}
			if hasConditions(r) {
				t.state(uriTopic(host, uri), part)
			} else {
				t.state(uriTopic(host, uri), whole)
			}
			if literal, parameters := resource.SplitURI(uri); parameters != "" {
				t.state(uriTopic(host, literal+"*"), part)
			}
		}
		if whole.ingress && len(from.text) > 1 && from.kind != "Exact" && from.kind != "default" { // its URIs may be shorter
			t.state(uriTopic(host, from.text), whole)
			t.state(uriTopic(host, from.text+"/*"), whole)
		}
	}
}

// rival returns an object of an older namespace with which a route conflicts at a host and URI, and
// whether that leaves some of the requests. behind says that the route is served only because it comes after
// one of that namespace with its priority. Conflicts between the paths of Ingresses are up to loses.
func (t *translator) rival(u *unit, r *musterv1.Route, host, uri string) (winner origin, partial, behind bool) {
	from := u.sources[r.Id]
	if owner := t.pathOwner(u, from, r, host, uri); owner != (origin{}) {
		return owner, false, false
	}
	if u.byPath(from) && precedence.ByRegex(r) {
		return origin{}, false, false
	}
	_, parameters := resource.SplitURI(uri)
	older, own := map[string]bool{}, false
	for _, f := range t.stated(uriTopic(host, uri)) {
		use := f.value.(uriUse)
		if own = own || use.namespace == u.Namespace || f.compare(t.origin) > 0; !own {
			older[use.namespace] = true
		}
		switch {
		case !older[use.namespace], use.ingress && u.byPath(from):
		case !use.partial:
			return f.origin, false, false
		case resource.RoutePriority(r) < use.priority:
		case resource.RoutePriority(r) == use.priority && !hasConditions(r) && parameters == "":
			behind = true
		case use.methods != "" && len(r.Methods) > 0 && !slices.ContainsFunc(strings.Fields(use.methods), func(m string) bool { return slices.Contains(r.Methods, m) }):
		case !partial:
			winner, partial = f.origin, true
		}
	}
	return winner, partial, behind
}

// redirectsRoot reports whether a route is that of an Ingress's app-root.
func redirectsRoot(u *unit, r *musterv1.Route) bool {
	return u.Kind == "Ingress" && u.sources[r.Id] == path{} && slices.Equal(r.Uris, []string{"/"}) && resource.RoutePriority(r) == appRootPriority
}

// rootOwner returns the object of another namespace that keeps the path / of a host from an app-root. The
// host's namespace may redirect it, and otherwise the one that serves it.
func (t *translator) rootOwner(u *unit, host string) (origin, bool) {
	owner, named := t.owner(strings.ToLower(host))
	if named && owner.Namespace == u.Namespace {
		return origin{}, false
	}
	for _, uri := range []string{"/*", "/"} {
		facts := t.stated(uriTopic(host, uri))
		if at := slices.IndexFunc(facts, func(f fact) bool {
			use := f.value.(uriUse) // the app-root itself is a use of /
			return !use.partial && (uri != "/" || (use.namespace != u.Namespace && f.compare(t.origin) < 0))
		}); at >= 0 {
			owner, named = facts[at].origin, true
		}
	}
	return owner, named && owner.Namespace != u.Namespace
}

// lostPriority is below all others, and leaves room for those that tie.
const lostPriority = math.MinInt32 + 1<<20

// yield adds a route without the hosts and URIs that older namespaces have. The requests that those leave
// go to a closed route, since a wider one may lack this one's guards.
func (t *translator) yield(u *unit, item Item) {
	r := item.Resource.GetRoute()
	if u.isNotFound(r) {
		if first, _ := t.oldest(Key{Kind: notFounds, Name: hostsOf(r)[0]}); first == t.origin {
			t.add(item)
		}
		return
	}
	if redirectsRoot(u, r) {
		if owner, taken := t.rootOwner(u, hostsOf(r)[0]); taken {
			t.report(u.Object).warn("app-root does not redirect " + hostsOf(r)[0] + "/: it belongs to " + owner.String())
			return
		}
	}
	add := func(id string, hosts, uris []string, closed bool) {
		if len(hosts) == 0 || len(uris) == 0 {
			return
		}
		part := routeResource(proto.CloneOf(r))
		if closed {
			part = Closed(r)
			resource.SetRoutePriority(part.GetRoute(), lostPriority)
		}
		part.GetRoute().Id, part.GetRoute().Uris = id, uris
		if len(r.Hosts) > 0 {
			part.GetRoute().Hosts = hosts
		}
		item.set(part)
		t.add(item)
	}
	var free []string
	for _, host := range hostsOf(r) {
		var kept, closed []string
		for _, uri := range r.Uris {
			winner, partial, behind := t.rival(u, r, host, uri)
			if behind { // also of the younger routes of that namespace
				item.rank = "~" + strings.TrimPrefix(item.rank, "~")
			}
			switch {
			case winner == origin{}:
				kept = append(kept, uri)
			case partial:
				closed = append(closed, uri)
				fallthrough
			default:
				t.report(u.Object).warn(lostTo(host+uri, winner))
			}
		}
		if len(kept) == len(r.Uris) {
			free = append(free, host)
			continue
		}
		add(routeID(u.Object, "path", r.Id, host), []string{host}, kept, false)
		add(routeID(u.Object, "lost", r.Id, host), []string{host}, closed, true)
	}
	if len(free) == len(hostsOf(r)) {
		t.add(item)
	} else {
		add(r.Id, free, r.Uris, false)
	}
}
