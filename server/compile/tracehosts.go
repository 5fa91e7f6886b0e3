package compile

import (
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/wire"
)

// virtualHosts is routing.Config.VirtualHosts. Raw ones come last.
func (t *requestTrace) virtualHosts(key string) iter.Seq2[string, []byte] {
	host, path := key, ""
	if at := strings.IndexByte(key, '/'); at >= 0 {
		host, path = key[:at], key[at:]
	}
	t.catchAll = t.catchAllAt(host, path)
	names := []string{CatchAll, badRequestHost().Name, challengeHost}
	t.tree.exact.Root().WalkPath(exactKey(host, path), func(_ []byte, n *node) bool {
		names = append(names, virtualHostName(n.host, n.path))
		return false
	})
	return func(yield func(string, []byte) bool) {
		for _, name := range names {
			if r := t.virtualHost(name); r != nil && !yield(name, r.Body) {
				return
			}
		}
		t.raw.Root().WalkPrefix(outKey(Key{wire.VirtualHostType, RouteConfig + "/"}), func(_ []byte, r *Resource) bool { return !yield(r.Name, r.Body) })
	}
}

// virtualHost returns one as the matcher gets it, or nil.
func (t *requestTrace) virtualHost(name string) *Resource {
	if name == CatchAll {
		return t.catchAll
	}
	return t.effective(Key{wire.VirtualHostType, name})
}

// catchAllAt builds the catch-all from the nodes on the way to a path, in the tiers of a host.
func (c *Compiled) catchAllAt(host, path string) *Resource {
	var places []*placement
	for _, l := range tiersOf(host)[1:] {
		start := len(places)
		c.tree.open.Root().WalkPath(openKey(l, path), func(_ []byte, n *node) bool {
			places = append(places, n.places...)
			return false
		})
		slices.SortFunc(places[start:], byOrder)
	}
	return new(openHost(CatchAll, commonRoutes{first: c.redirect, notFound: c.fixed.notFoundWith(c.keepsSlashes)}, places, "*"))
}
