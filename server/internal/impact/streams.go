package impact

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// streamIndex finds stream routes by their port, and by the server names of the ssls that can end their TLS.
type streamIndex struct {
	ports map[int32]bool
	names map[string]*state.Entry
}

func indexStreams(view state.View) streamIndex {
	index := streamIndex{map[int32]bool{}, map[string]*state.Entry{}}
	for e := range view.All(musterv1.Kind_KIND_STREAM_ROUTE) {
		index.ports[portOf(view, e)] = true
		if route := e.Resource.GetStreamRoute(); route.GetSni() != "" && !route.GetTlsPassthrough() {
			for _, name := range append(sniPatterns(route.GetSni()), "*") {
				index.names[name] = e
			}
		}
	}
	return index
}

// streamsOf says how a change reaches the connections of a stream route, or returns "" if it reaches none.
func (k *classifier) streamsOf(c state.Change) string {
	switch {
	case len(k.streams.ports) == 0:
	case c.Key.Kind != musterv1.Kind_KIND_STREAM_ROUTE:
		route := streamUsing(k.Before, c.Key)
		for _, name := range slices.Concat(resourceOf(c.Before).GetSsl().GetSnis(), resourceOf(c.After).GetSsl().GetSnis()) {
			route = cmp.Or(route, k.streams.names[strings.ToLower(name)])
		}
		if route != nil {
			return "nothing counts the connections of " + route.Key.String()
		}
	case c.Before != nil:
		return "nothing counts its connections"
	case k.streams.ports[portOf(k.After, c.After)]:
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

func portOf(view state.View, stream *state.Entry) int32 {
	route := stream.Resource.GetStreamRoute()
	return cmp.Or(route.GetServerPort(), get(view, resource.Key{Kind: musterv1.Kind_KIND_LISTENER, ID: route.GetListenerId()}).GetListener().GetPort())
}

// streamUsing returns a stream route that refers to an object, also through others; nil if there is none.
func streamUsing(view state.View, key resource.Key) *state.Entry {
	var users iter.Seq[*state.Entry]
	switch key.Kind {
	case musterv1.Kind_KIND_SERVICE:
		users = view.StreamRoutesOf(key.ID)
	case musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_LISTENER:
		users = view.Referrers(key)
	default:
		return nil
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
