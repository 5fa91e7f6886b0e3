package ownership

import (
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/guard"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/internal/impact"
)

// maxNamed bounds the objects that one warning names.
const maxNamed = 3

// Policy says whose objects a request writes, and where.
type Policy struct {
	// Owner is the owner that the request names; empty for none.
	Owner string
	// Group is the id of the group.
	Group string
	// AllowsCode is true if others may add Lua code to the group.
	AllowsCode bool
}

// gapFinder has the state of one call of [Gaps].
type gapFinder struct {
	impact.Difference
	Policy
	warnings resource.Problems
	// checked has the messages whose gaps were looked for, so that each costs one search and one warning.
	checked map[string]bool
}

// Gaps returns a warning for each kind of way that remains around the objects that a request writes for its owner. Most are
// objects of others that [Check] would refuse if they were new. Only a new consumer, or a change of a guard, a global rule, an ssl,
// an owner or a reference to a secret, costs more than O(changes): one visit of the objects that could get around it.
func Gaps(p Policy, d impact.Difference) resource.Problems {
	if p.Owner == "" {
		return nil
	}
	g := &gapFinder{Difference: edits(d), Policy: p, checked: map[string]bool{}}
	var ssls, secrets, takenOver []*state.Entry
	for _, change := range g.Changes {
		e := change.After
		if g.isOthers(e) {
			continue
		}
		g.guardGaps(change)
		if e.Key.Kind != musterv1.Kind_KIND_GLOBAL_RULE {
			g.consumerGaps(change)
		}
		if len(namesOf(e)) > 0 {
			ssls = append(ssls, e)
		}
		if len(newSecretRefs(change)) > 0 {
			secrets = append(secrets, e)
		}
		if change.Before != nil && g.isOthers(change.Before) {
			takenOver = append(takenOver, referrersOf(g.After, e.Key)...)
		}
	}
	if names := serverNamesOf(slices.Values(ssls)); len(ssls) > 0 {
		g.warnOfOthers(resource.Key{}, "these ssls serve names that the owner's cover", g.After.All(musterv1.Kind_KIND_SSL), func(e *state.Entry) bool {
			_, covering := names.cover(e)
			return covering != nil
		})
	}
	if users := secretUsersOf(secrets); len(secrets) > 0 {
		g.warnOfOthers(resource.Key{}, "these objects use a secret of the owner too, and can pass it on", g.After.Entries(), func(e *state.Entry) bool {
			return slices.ContainsFunc(secretRefsOf(e), func(ref string) bool { return users.of(ref) != nil })
		})
	}
	g.warnOfOthers(resource.Key{}, "these objects still refer to those that are taken over", slices.Values(takenOver), nil)
	g.routeGaps()
	g.codeGaps()
	g.headerGaps()
	g.admittedGaps()
	g.anonymousGaps()
	return g.warnings
}

// guardGaps warns of the ways around a global rule or an ssl. What the owner cannot remedy is said only when it begins.
func (g *gapFinder) guardGaps(change state.Change) {
	e, rule := change.After, change.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE
	if !rule && len(namesOf(e)) == 0 {
		return
	}
	if g.isOthers(change.Before) {
		change.Before = nil
	}
	if isGroupGuard(e) {
		g.warnOfOthers(e.Key, "does not apply to the traffic of these objects", entriesOf(g.After, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_XDS_RESOURCE), nil)
	}
	if rule {
		g.warnOfOthers(resource.Key{}, "these objects configure plugins of the owner's global rules", g.After.All(musterv1.Kind_KIND_PLUGIN_METADATA), func(metadata *state.Entry) bool {
			return first(g.After.All(musterv1.Kind_KIND_GLOBAL_RULE), func(e *state.Entry) bool { return !g.isOthers(e) && enables(e, metadata.Key.ID) }) != nil
		})
	}
	sources := entriesOf(g.After, musterv1.Kind_KIND_SETTINGS, musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_ROUTE)
	g.inputGaps(change, sources)
	if enables(e, tracer) {
		g.warnOfOthers(e.Key, "its sampler is replaced by that of these objects", g.sourcesWith(tracer), func(source *state.Entry) bool { return enables(source, tracer) })
	}
	if enables(e, guard.IPRestriction) {
		g.warnOfOthers(e.Key, "restricts the address that a proxy or client reports, because of real-ip, trusted_proxies or proxy_protocol in these objects", g.sourcesWith(realIP), func(source *state.Entry) bool {
			settings := source.Resource.GetSettings() // usual behind a load balancer, and frozen from now on
			return enables(source, realIP) || (!enables(change.Before, guard.IPRestriction) && (settings.GetTrustedProxies() != nil || settings.GetProxyProtocol()))
		})
	}
	if authenticates(guard.Of(e.Resource, nil)) && changesAuthentication(change) {
		g.warn(e.Key, "accepts every consumer of the group, also those that others create", "to decide centrally, use forward-auth or openid-connect")
	}
	if ssl := e.Resource.GetSsl(); ssl.GetType() == "listener" && ssl.GetClient() != nil {
		g.warn(e.Key, "requires client certificates only on its listeners, and others can serve its names on theirs", "use the type server")
	}
	if e.Resource.GetSsl().GetType() != "listener" && isGroupGuard(e) && !rule && (change.Before == nil || !isGroupGuard(change.Before)) {
		g.warn(e.Key, "protects only its host names: others can route other hosts, and ACME challenges over plain HTTP, to the same upstreams",
			"have the upstreams check the client's certificate too")
	}
	if holdsSecret(e) && !holdsSecret(change.Before) {
		g.warn(e.Key, "has a secret, which every data plane of the group receives", "whoever runs one of them can read it")
	}
}

// sourcesWith yields the settings, and the request handlers that configure a plugin.
func (g *gapFinder) sourcesWith(plugin string) iter.Seq[*state.Entry] {
	users := g.After.PluginUsers(func(name string) bool { return name == plugin })
	return slices.Values(append(slices.Collect(g.After.All(musterv1.Kind_KIND_SETTINGS)), users...))
}

// consumerGaps warns when an object other than a global rule begins to authenticate consumers.
func (g *gapFinder) consumerGaps(change state.Change) {
	uses := func(e *state.Entry) bool {
		return !g.isOthers(e) && slices.ContainsFunc(catalog.PluginsWith(catalog.Credential), func(name string) bool { return enables(e, name) })
	}
	if !state.NeverStaged(change.Key.Kind) && uses(change.After) && !uses(change.Before) && !enables(change.After, consumerRestriction) {
		g.warn(change.Key, "accepts the consumers that others create, with their limits, and others' global rules see its requests", "add consumer-restriction")
	}
}

func changesAuthentication(change state.Change) bool {
	return slices.ContainsFunc(catalog.PluginsWith(catalog.Credential), func(name string) bool { return changesPlugin(change, name) })
}

func holdsSecret(e *state.Entry) bool {
	return e != nil && (len(secretRefsOf(e)) > 0 || resource.MaskedDigest(e.Resource) != nil)
}

// isOthers reports whether an entry is nil, has another owner, or has none.
func (g *gapFinder) isOthers(e *state.Entry) bool { return e.Owner() != g.Owner }

func (g *gapFinder) warn(object resource.Key, message, hint string) {
	if !g.checked[message] {
		g.checked[message] = true
		g.warnings = append(g.warnings, resource.Problem{Object: object, Message: message, Hint: hint, Warning: true})
	}
}

// warnOfOthers names the first entries of others that match, if there are any. matches may be nil for all.
func (g *gapFinder) warnOfOthers(object resource.Key, message string, entries iter.Seq[*state.Entry], matches func(*state.Entry) bool) {
	if g.checked[message] {
		return
	}
	g.checked[message] = true
	var names []string
	for e := range entries {
		if !g.isOthers(e) || (matches != nil && !matches(e)) {
			continue
		}
		if len(names) == maxNamed {
			names = append(names, "and more")
			break
		}
		names = append(names, e.Key.String())
	}
	if len(names) > 0 {
		g.warn(object, message+": "+strings.Join(names, ", "), "they do not belong to "+g.Owner+"; have them removed, or take them over by adding them to its files")
	}
}
