package ownership

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/guard"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// checkUnfiltered refuses the objects whose traffic passes no HTTP filter.
func (c *checker) checkUnfiltered(change state.Change) {
	switch e := change.After; e.Key.Kind {
	case musterv1.Kind_KIND_STREAM_ROUTE:
		own := e.Resource.GetStreamRoute()
		if differsInUpstream(resourceOf(change.Before).GetStreamRoute(), own) { // it takes no further connections, and a failover must not wait
			return
		}
		if skipped := c.streamGuard(); skipped != nil {
			c.refuse(e.Key, "", "its connections would not pass %s", skipped, "use an HTTP route")
		} else if rival := first(slices.Values(c.streamPorts()[own.GetServerPort()]), func(other *state.Entry) bool {
			return shareClients(own.GetSni(), other.Resource.GetStreamRoute().GetSni())
		}); rival != nil {
			c.refuse(e.Key, "server_port", "may take connections from %s", rival, "use another port")
		}
	case musterv1.Kind_KIND_XDS_RESOURCE:
		if skipped := cmp.Or(c.streamGuard(), c.routeGuard()); skipped != nil {
			c.refuse(e.Key, "", "a raw xDS resource could get around %s", skipped, "")
		}
	default:
	}
}

// differsInUpstream reports whether two versions of a stream route are equal apart from their upstreams. before may be nil.
func differsInUpstream(before, after *musterv1.StreamRoute) bool {
	if before == nil {
		return false
	}
	before = proto.CloneOf(before)
	before.Upstream, before.UpdateTime = after.GetUpstream(), after.GetUpdateTime()
	return proto.Equal(before, after)
}

// findStreamGuard returns a protected object that is meant for all requests of the group or of a host, or nil.
func (c *checker) findStreamGuard() *state.Entry {
	return first(entriesOf(c.After, musterv1.Kind_KIND_GLOBAL_RULE, musterv1.Kind_KIND_SSL), func(e *state.Entry) bool { return isGroupGuard(e) && c.protects(e) })
}

func (c *checker) findRouteGuard() *state.Entry {
	return first(slices.Values(c.protected()), func(e *state.Entry) bool { return len(guard.Of(e.Resource, getter(c.After)).Plugins()) > 0 })
}

// findStreamPorts leaves out the stream routes of listeners, to which no other owner can refer.
func (c *checker) findStreamPorts() map[int32][]*state.Entry {
	ports := map[int32][]*state.Entry{}
	for _, e := range c.protected() {
		if port := e.Resource.GetStreamRoute().GetServerPort(); port != 0 {
			ports[port] = append(ports[port], e)
		}
	}
	return ports
}

// isGroupGuard reports whether an entry is a global rule with an enabled plugin, or an ssl that requires client certificates.
func isGroupGuard(e *state.Entry) bool {
	if e.Key.Kind == musterv1.Kind_KIND_GLOBAL_RULE {
		return len(slices.Collect(enabledPlugins(e))) > 0
	}
	return len(namesOf(e)) > 0 && e.Resource.GetSsl().GetClient() != nil
}

// shareClients reports whether a connection can match both of two server names. An empty one matches all.
func shareClients(a, b string) bool {
	a, b = strings.ToLower(a), strings.ToLower(b)
	return a == "" || b == "" || a == "*" || b == "*" || slices.Contains(coveringNames(a), b) || slices.Contains(coveringNames(b), a)
}
