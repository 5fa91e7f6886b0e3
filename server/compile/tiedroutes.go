package compile

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/overlap"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// TiedRoutes returns the routes of a group that may tie with a written route, or with one that inherits from a written object,
// and those routes themselves. It compiles nothing. A group without its other routes has the same ties for the written objects.
func TiedRoutes(group map[resource.Key]*musterv1.Resource, written map[resource.Key]bool) map[resource.Key]bool {
	get := func(key resource.Key) *musterv1.Resource { return group[key] }
	tied := map[resource.Key]bool{}
	for _, keys := range routesBySpot(group) {
		isWritten := func(key resource.Key) bool {
			route := group[key].GetRoute()
			service := group[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}].GetService()
			upstream := resource.Key{Kind: musterv1.Kind_KIND_UPSTREAM, ID: cmp.Or(route.GetUpstreamId(), service.GetUpstreamId())}
			return slices.ContainsFunc(append(keysBehind(route), upstream), func(from resource.Key) bool { return written[from] })
		}
		if len(keys) < 2 || !slices.ContainsFunc(keys, isWritten) {
			continue
		}
		entries := make([]overlap.Entry, len(keys))
		for i, key := range keys {
			entries[i] = overlap.Entry{Route: overlap.NewRoute(group[key], get, nil), Order: key.ID}
			entries[i].Written = isWritten(key)
		}
		var finder overlap.Finder
		finder.Compare(entries, entries)
		if len(finder.Ties()) > 0 {
			for _, key := range keys {
				tied[key] = true
			}
		}
	}
	return tied
}

// spot is what routes have in common if they tie, apart from their conditions.
type spot struct {
	tier     tier
	pattern  pattern // with the expression in place of the parameters, whose names do not count
	priority int64
}

// routesBySpot returns the routes of a group wherever they stand, whether they compile or are closed.
func routesBySpot(group map[resource.Key]*musterv1.Resource) map[spot][]resource.Key {
	spots := map[spot][]resource.Key{}
	for key, r := range group {
		route := r.GetRoute()
		if route == nil {
			continue
		}
		service := group[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()}].GetService()
		add := func(host string, p pattern) {
			if p.parameters != "" {
				p.parameters = pattern{parameters: p.parameters}.regex()
			}
			at := spot{tierOf(host), p, resource.RoutePriority(route)}
			if keys := spots[at]; len(keys) == 0 || keys[len(keys)-1] != key {
				spots[at] = append(keys, key)
			}
		}
		hosts := (&routeCompiler{route: route, service: service}).hosts()
		for _, uri := range route.GetUris() {
			own := parsePattern(trimmedPrefix(service), uri)
			covering, _ := coveringPattern(service, route, uri)
			for _, host := range hosts {
				add(host, own)
				add(closedHost(host), covering)
			}
		}
	}
	for _, keys := range spots {
		slices.SortFunc(keys, func(a, b resource.Key) int { return cmp.Compare(a.ID, b.ID) })
	}
	return spots
}
