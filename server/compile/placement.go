package compile

import (
	"encoding/binary"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// A tier is a host as routes have it: exact (`api.example.com`), wildcard
// (`*.example.com`, `*`) or none (""). Tiers are lower-cased.
type tier = string

// tierOf normalises a host of a resource.
func tierOf(host string) tier { return lower(strings.TrimSuffix(host, ".")) }

func isWildcard(l tier) bool { return strings.HasPrefix(l, "*") }

// isExact reports whether a tier has virtual hosts of its own.
func isExact(l tier) bool { return l != "" && !isWildcard(l) }

// tiersOf lists the tiers whose routes a request for the exact host may use, in order of
// precedence.
func tiersOf(host string) []tier {
	tiers := []tier{host}
	for rest := host; ; {
		dot := strings.IndexByte(rest, '.')
		if dot < 0 {
			break
		}
		rest = rest[dot+1:]
		tiers = append(tiers, "*."+rest)
	}
	return append(tiers, "*", "")
}

// pattern is one URI of a route.
type pattern struct {
	// literal is the path, or what a path must begin with, as requestPath spells it.
	literal string
	exact   bool
	// parameters are what follows the literal in a URI with parameters, as written.
	parameters string
}

// parsePattern reads a URI below a prefix that requestPath has spelled.
func parsePattern(prefix, uri string) pattern {
	uri, parameters := resource.SplitURI(uri)
	literal, open := strings.CutSuffix(uri, "*")
	return pattern{prefix + requestPath(literal), !open && parameters == "", parameters}
}

// String writes the pattern as a route's uris do.
func (p pattern) String() string {
	if p.exact || p.parameters != "" {
		return p.literal + p.parameters
	}
	return p.literal + "*"
}

// regex matches the whole path.
func (p pattern) regex() string {
	segments := strings.Split(p.parameters, "/")
	for i, s := range segments {
		switch literal, open := strings.CutSuffix(s, "*"); {
		case strings.HasPrefix(s, "*"):
			segments[i] = ".*"
		case strings.HasPrefix(s, ":") && s != ":":
			segments[i] = "[^/]+"
		case open:
			segments[i] = spellings(requestPath(literal)) + ".*"
		default:
			segments[i] = spellings(requestPath(s))
		}
	}
	regex := spellings(p.literal) + strings.Join(segments, "/")
	if !p.exact && p.parameters == "" {
		regex += ".*"
	}
	return regex
}

// node is the path of the pattern's node: its longest literal prefix that ends on a segment
// boundary and has one spelling, by which Envoy finds the virtual host. It is lower-cased and
// has no slash at the end; the root's is "".
func (p pattern) node() string {
	path := withoutParameters(p.literal)
	if several := strings.IndexAny(path, wire.ReservedPathBytes); several >= 0 {
		path = path[:strings.LastIndexByte(path[:several], '/')+1]
	} else if !p.exact {
		path = path[:strings.LastIndexByte(path, '/')+1]
	}
	return lower(strings.TrimRight(path, "/"))
}

// reaches reports whether the pattern, which belongs to an ancestor of the node, can match a
// request below the node.
func (p pattern) reaches(node string) bool {
	return !p.exact && strings.HasPrefix(node+"/", lower(withoutParameters(p.literal)))
}

// placement is one URI of one route at one host.
type placement struct {
	// order sorts the placements of a tier by precedence.
	order string
	pattern
	// conditional routes may decline a request whose path matches.
	conditional bool
	// body is the encoded Route, and those that belong right behind it. open is the same
	// for the catch-all virtual host, where a route of a wildcard host must look at the
	// host itself.
	body, open []byte
	// tier is where the placement stands.
	tier tier
	// route and service made it; service may be zero.
	route, service resource.Key
	// owner is the route's, empty for none.
	owner string
}

func (p *placement) equal(q *placement) bool {
	return p.order == q.order && p.owner == q.owner && p.conditional == q.conditional && string(p.body) == string(q.body) && string(p.open) == string(q.open)
}

// orderOf is the precedence within a tier: longest path first, exact before
// prefix, higher priority, longest parameters, more conditions, id. Between different paths of one
// length, which never match the same request, the path itself decides, so that
// equal ones stand together.
func orderOf(p pattern, priority int64, conditions int, id string) string {
	b := appendPathOrder(make([]byte, 0, 15+len(id)+len(p.literal)), p)
	b = binary.BigEndian.AppendUint64(b, ^(uint64(priority) ^ 1<<63))
	if p.parameters != "" {
		b = binary.BigEndian.AppendUint16(b, ^uint16(min(len(strings.TrimSuffix(p.parameters, "*")), 0xfffe)))
		b = append(append(b, p.parameters...), 0)
	} else {
		b = append(b, 0xff, 0xff)
	}
	b = append(b, ^uint8(min(conditions, 0xff)))
	return string(append(b, id...))
}

// appendPathOrder appends the part of an order that precedes the priority.
func appendPathOrder(b []byte, p pattern) []byte {
	b = binary.BigEndian.AppendUint16(b, ^uint16(min(len(p.literal), 0xffff)))
	b = append(append(b, p.literal...), 0)
	if p.exact {
		return append(b, 0)
	}
	return append(b, 1)
}

// openOrder is the precedence of a wildcard or hostless placement in the
// catch-all virtual host: longest suffix first, hostless last.
func openOrder(l tier, order string) []byte {
	var b []byte
	if l == "" {
		b = append(b, 1)
	} else {
		b = append(b, 0)
		b = binary.BigEndian.AppendUint16(b, ^uint16(len(l)))
		b = append(b, l...)
		b = append(b, 0)
	}
	return append(b, order...)
}

// node is a place of the tree that has routes of its own, in order.
type node struct {
	host, path string
	places     []*placement
	// takesAll is set if one of places matches every request, so that no route of a wider host is reached.
	takesAll bool
}

// edited returns the node with placements replaced, added and, where the edit
// is nil, removed; edits go by order.
func (n *node) edited(edits map[string]*placement) *node {
	added := make([]*placement, 0, len(edits))
	for _, p := range edits {
		if p != nil {
			added = append(added, p)
		}
	}
	slices.SortFunc(added, byOrder)
	places := make([]*placement, 0, len(n.places)+len(added))
	for _, old := range n.places {
		if _, touched := edits[old.order]; touched {
			continue
		}
		for len(added) > 0 && added[0].order < old.order {
			places, added = append(places, added[0]), added[1:]
		}
		places = append(places, old)
	}
	places = append(places, added...)
	takesAll := slices.ContainsFunc(places, func(p *placement) bool { return !p.conditional && p.pattern == pattern{literal: "/"} })
	return &node{n.host, n.path, places, takesAll}
}

func byOrder(p, q *placement) int { return strings.Compare(p.order, q.order) }
