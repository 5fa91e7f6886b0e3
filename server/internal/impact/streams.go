package impact

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// streamsOf says how a change reaches the connections of a stream route, or returns "" if it reaches none.
func (k *classifier) streamsOf(c state.Change) string {
	switch {
	case len(k.streamPorts) == 0:
	case c.Key.Kind != musterv1.Kind_KIND_STREAM_ROUTE:
		if route := cmp.Or(streamUsing(k.Before, c.Key), streamWithName(k.Before, c)); route != nil {
			return "nothing counts the connections of " + route.Key.String()
		}
	case c.Before != nil:
		return "nothing counts its connections"
	case k.streamPorts[portOf(k.After, c.After)]:
		return "it may take the connections of another stream route, which nothing counts"
	}
	return ""
}

// onlyForStreams reports whether a change is of a listener that takes no requests, neither before nor after.
func onlyForStreams(c state.Change) bool {
	return !slices.ContainsFunc([]*state.Entry{c.Before, c.After}, func(e *state.Entry) bool {
		protocol := resourceOf(e).GetListener().GetProtocol()
		return e != nil && protocol != "tcp" && protocol != "tls"
	})
}

func streamPorts(view state.View) map[int32]bool {
	ports := map[int32]bool{}
	for e := range view.All(musterv1.Kind_KIND_STREAM_ROUTE) {
		ports[portOf(view, e)] = true
	}
	return ports
}

func portOf(view state.View, stream *state.Entry) int32 {
	route := stream.Resource.GetStreamRoute()
	return cmp.Or(route.GetServerPort(), get(view, resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: route.GetListenerId()}).GetListener().GetPort())
}

// streamUsing returns a stream route that refers to an object, also through others; nil if there is none.
func streamUsing(view state.View, key resource.Key) *state.Entry {
	users := view.Referrers(key)
	if key.Kind == musterv1.Kind_KIND_SERVICE {
		users = view.StreamRoutesOf(key.ID)
	}
	for user := range users {
		if user.Key.Kind == musterv1.Kind_KIND_STREAM_ROUTE {
			return user
		}
		if route := streamUsing(view, user.Key); route != nil {
			return route
		}
	}
	return nil
}

// streamWithName returns a stream route that ends TLS for a name of a changed ssl; nil if there is none.
func streamWithName(view state.View, c state.Change) *state.Entry {
	names := slices.Concat(resourceOf(c.Before).GetSsl().GetSnis(), resourceOf(c.After).GetSsl().GetSnis())
	if len(names) == 0 {
		return nil
	}
	for e := range view.All(musterv1.Kind_KIND_STREAM_ROUTE) {
		route := e.Resource.GetStreamRoute()
		_, domain, _ := strings.Cut(route.GetSni(), ".")
		if route.GetSni() != "" && !route.GetTlsPassthrough() && slices.ContainsFunc(names, func(name string) bool {
			return name == "*" || strings.EqualFold(name, route.GetSni()) || strings.EqualFold(name, "*."+domain)
		}) {
			return e
		}
	}
	return nil
}
