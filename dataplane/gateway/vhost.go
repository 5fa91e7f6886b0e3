package gateway

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/internal/routeindex"
)

// virtualHost is a compiled VirtualHost. It is immutable.
type virtualHost struct {
	name                  string
	domains               []string // lower case
	routes                []*route
	index                 *routeindex.Index // of routes; may be nil
	parts                 *routeParts       // of a divided catch-all, whose routes follow the others; nil otherwise
	perFilter             map[string]perFilter
	onRequest, onResponse mutations
	originalPaths         bool // one of its routes forwards the path as the client wrote it
}

func (g *Gateway) decodeVirtualHost(body *anypb.Any) (*virtualHost, error) {
	m := &routev3.VirtualHost{}
	if err := g.checker.decode(body, m); err != nil {
		return nil, err
	}
	return g.newVirtualHost(m)
}

func (g *Gateway) newVirtualHost(m *routev3.VirtualHost) (*virtualHost, error) {
	v := &virtualHost{name: m.GetName()}
	if len(m.GetDomains()) == 0 {
		return nil, errors.New("it has no domains")
	}
	for _, d := range m.GetDomains() {
		d = strings.ToLower(d)
		if d == "" || strings.Count(d, "*") > 1 || strings.Contains(strings.Trim(d, "*"), "*") {
			return nil, fmt.Errorf("domain %q is invalid", d)
		}
		v.domains = append(v.domains, d)
	}
	var err error
	if v.perFilter, err = g.newPerFilters(m.GetTypedPerFilterConfig()); err != nil {
		return nil, err
	}
	if v.onRequest, err = newHeaderOptions(m.GetRequestHeadersToRemove(), m.GetRequestHeadersToAdd()); err != nil {
		return nil, fmt.Errorf("request headers: %w", err)
	}
	if v.onResponse, err = newHeaderOptions(m.GetResponseHeadersToRemove(), m.GetResponseHeadersToAdd()); err != nil {
		return nil, fmt.Errorf("response headers: %w", err)
	}
	if v.routes, err = g.newRoutes(m.GetRoutes()); err != nil {
		return nil, err
	}
	v.index, v.originalPaths = indexOf(m.GetRoutes()), forwardsOriginalPath(v.routes)
	return v, nil
}

func (g *Gateway) newRoutes(messages []*routev3.Route) ([]*route, error) {
	routes := make([]*route, len(messages))
	for i, m := range messages {
		var err error
		if routes[i], err = g.newRoute(m); err != nil {
			return nil, fmt.Errorf("routes[%d] %q: %w", i, m.GetName(), err)
		}
	}
	return routes, nil
}

func forwardsOriginalPath(routes []*route) bool {
	return slices.ContainsFunc(routes, func(r *route) bool { return r.match.original })
}

func indexOf(routes []*routev3.Route) *routeindex.Index {
	if len(routes) <= routeindex.MaxListed {
		return nil
	}
	described := make([]routeindex.Route, len(routes))
	for i, r := range routes {
		described[i] = routeindex.RouteOf(r.GetMatch(), 1)
	}
	return routeindex.New(described)
}

// match returns the first route that a request matches.
func (v *virtualHost) match(x *exchange) *route {
	if v.index != nil {
		for _, i := range v.index.For(x.path) {
			if r := v.routes[i]; r.match.matches(x) {
				return r
			}
		}
		return nil
	}
	for _, r := range v.routes {
		if r.match.matches(x) {
			return r
		}
	}
	if v.parts != nil {
		return v.parts.match(x)
	}
	return nil
}

// domains finds the virtual host of a request: exactly, then by the longest `*suffix`, then
// by the longest `prefix*`, then `*`. It is immutable, and changed versions share structure.
type domains struct {
	exact, suffix, prefix *radix.Tree[*virtualHost] // suffixes are stored reversed
	any                   *virtualHost
}

func newDomains() *domains {
	return &domains{
		exact: radix.New[*virtualHost](), suffix: radix.New[*virtualHost](), prefix: radix.New[*virtualHost](),
	}
}

// find returns the virtual host of a key in lower case.
func (d *domains) find(key string) *virtualHost {
	k := []byte(key)
	if v, ok := d.exact.Get(k); ok {
		return v
	}
	// The `*` stands for at least one character.
	if len(k) > 0 {
		if d.suffix.Len() > 0 {
			if _, v, ok := d.suffix.Root().LongestPrefix(reversed(key)[:len(k)-1]); ok {
				return v
			}
		}
		if _, v, ok := d.prefix.Root().LongestPrefix(k[:len(k)-1]); ok {
			return v
		}
	}
	return d.any
}

// domainsTxn changes domains.
type domainsTxn struct {
	exact, suffix, prefix *radix.Txn[*virtualHost]
	any                   *virtualHost
}

func (d *domains) txn() *domainsTxn {
	return &domainsTxn{exact: d.exact.Txn(), suffix: d.suffix.Txn(), prefix: d.prefix.Txn(), any: d.any}
}

func (t *domainsTxn) commit() *domains {
	return &domains{exact: t.exact.Commit(), suffix: t.suffix.Commit(), prefix: t.prefix.Commit(), any: t.any}
}

// tree returns the tree and the key of a domain, nil for `*`.
func (t *domainsTxn) tree(domain string) (*radix.Txn[*virtualHost], []byte) {
	switch {
	case domain == "*":
		return nil, nil
	case strings.HasPrefix(domain, "*"):
		return t.suffix, reversed(domain[1:])
	case strings.HasSuffix(domain, "*"):
		return t.prefix, []byte(domain[:len(domain)-1])
	}
	return t.exact, []byte(domain)
}

func (t *domainsTxn) get(domain string) *virtualHost {
	tree, key := t.tree(domain)
	if tree == nil {
		return t.any
	}
	v, _ := tree.Get(key)
	return v
}

// remove removes a virtual host's domains.
func (t *domainsTxn) remove(v *virtualHost) {
	for _, d := range v.domains {
		if t.get(d) != v {
			continue
		}
		if tree, key := t.tree(d); tree != nil {
			tree.Delete(key)
		} else {
			t.any = nil
		}
	}
}

// add adds a virtual host's domains. If another has one of them, it adds none and returns an
// error.
func (t *domainsTxn) add(v *virtualHost) error {
	for _, d := range v.domains {
		if other := t.get(d); other != nil && other != v {
			return fmt.Errorf("domain %q is also in virtual host %q", d, other.name)
		}
	}
	for _, d := range v.domains {
		t.set(d, v)
	}
	return nil
}

// addFree adds those of a virtual host's domains that no other has.
func (t *domainsTxn) addFree(v *virtualHost) {
	for _, d := range v.domains {
		if t.get(d) == nil {
			t.set(d, v)
		}
	}
}

func (t *domainsTxn) set(domain string, v *virtualHost) {
	if tree, key := t.tree(domain); tree != nil {
		tree.Insert(key, v)
	} else {
		t.any = v
	}
}

func reversed(s string) []byte {
	out := make([]byte, len(s))
	for i := range len(s) {
		out[len(s)-1-i] = s[i]
	}
	return out
}
