package routeindex

import (
	"maps"
	"regexp/syntax"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/wire"
)

const (
	// MaxListed is the most routes that are not divided, in a virtual host or below a key.
	MaxListed = 32
	// maxPrefix bounds the bytes of a path that an index looks at.
	maxPrefix = 256
)

// Route is what an index needs to know of a route.
type Route struct {
	// prefix begins the path of each request that matches. It ends before any parameter or query.
	prefix string
	// stripped is set if prefix begins only wire.PathHeader, the path without the parameters of its segments.
	stripped bool
	weight   int
}

// RouteOf describes a route. weight is what a copy of it costs, in any unit.
func RouteOf(m *routev3.RouteMatch, weight int) Route {
	r := Route{weight: weight}
	if regex := m.GetSafeRegex(); regex != nil {
		r.prefix = plain(literalOf(regex.GetRegex()))
	} else if m.GetCaseSensitive() == nil || m.GetCaseSensitive().GetValue() {
		r.prefix = plain(m.GetPrefix() + m.GetPath() + m.GetPathSeparatedPrefix()) // at most one is set
	}
	for _, h := range m.GetHeaders() {
		text := h.GetStringMatch()
		if h.GetName() != wire.PathHeader || h.GetInvertMatch() || text.GetIgnoreCase() {
			continue
		}
		if prefix := plain(text.GetPrefix() + text.GetExact() + literalOf(text.GetSafeRegex().GetRegex())); len(prefix) > len(r.prefix) {
			r.prefix, r.stripped = prefix, true
		}
	}
	return r
}

// Prefix returns a text that begins the path of each request that matches, or else its wire.PathHeader.
func (r Route) Prefix() string { return r.prefix }

// literalOf returns a text that begins every whole match of a regular expression.
func literalOf(regex string) string {
	if regex == "" {
		return ""
	}
	re, err := syntax.Parse(regex, syntax.Perl)
	if err != nil { // RE2 accepts more, such as \C
		return ""
	}
	if re.Op == syntax.OpConcat {
		re = re.Sub[0]
	}
	if re.Op != syntax.OpLiteral || re.Flags&syntax.FoldCase != 0 {
		return ""
	}
	return string(re.Rune)
}

// plain cuts a prefix before what ends a path or its segment's name. It keeps only ASCII, so that every part is valid UTF-8.
func plain(prefix string) string {
	if end := strings.IndexFunc(prefix, func(c rune) bool { return c > '~' || c == ';' || c == '?' || c == '#' }); end >= 0 {
		prefix = prefix[:end]
	}
	return prefix[:min(len(prefix), maxPrefix)]
}

// Index holds positions of routes, each list in ascending order.
type Index struct {
	// Lists has the routes for a path under the longest key that begins it. The empty key is always there. A route is in
	// several lists if its prefix begins their keys, but the copies never weigh more than all routes.
	Lists map[string][]int
	// Parameters are the beginnings of paths that need WithParameters instead: their list would lack routes which match
	// the path without its parameters. Each ends in a semicolon.
	Parameters     []string
	WithParameters []int

	longest int // of the keys
}

// New returns the index of routes; nil if they are few, or if one list would hold them all.
func New(routes []Route) *Index {
	x := &Index{Lists: map[string][]int{"": nil}}
	x.divide("", slices.SortedFunc(slices.Values(routes), func(a, b Route) int { return strings.Compare(a.prefix, b.prefix) }), 0)
	if len(x.Lists) == 1 {
		return nil
	}
	keys, parameters := slices.Sorted(maps.Keys(x.Lists)), map[string]bool{}
	for i, r := range routes {
		home := x.keyOf(r.prefix)
		if home != r.prefix {
			x.Lists[home] = append(x.Lists[home], i)
		}
		for _, key := range under(keys, r.prefix) {
			x.Lists[key] = append(x.Lists[key], i)
		}
		for end := 1; r.stripped && end < len(home); end++ {
			if home[end] == '/' { // parameters end at a slash
				parameters[home[:end]+";"] = true
			}
		}
	}
	x.Parameters = slices.Sorted(maps.Keys(parameters))
	for i, r := range routes {
		if len(parameters) > 0 && (r.stripped || len(under(x.Parameters, r.prefix)) > 0) {
			x.WithParameters = append(x.WithParameters, i)
		}
	}
	return x
}

// For returns the list for a path that begins with a slash and has no query.
func (x *Index) For(path string) []int {
	if at := strings.IndexByte(path, ';'); at >= 0 {
		if _, found := slices.BinarySearch(x.Parameters, path[:at+1]); found {
			return x.WithParameters
		}
	}
	return x.Lists[x.keyOf(path)]
}

// keyOf returns the longest key of Lists that begins a path.
func (x *Index) keyOf(path string) string {
	for end := min(len(path), x.longest); end > 0; end-- {
		if _, found := x.Lists[path[:end]]; found {
			return path[:end]
		}
	}
	return ""
}

// divide chooses the keys for sorted routes whose prefixes begin with key. inherited is the weight of the routes with
// shorter prefixes, which each list repeats. Routes that weigh less than that get no list, and are returned to stay in
// the one above.
func (x *Index) divide(key string, routes []Route, inherited int) (rest []Route) {
	rest = routes
	if len(routes) > MaxListed {
		shared := commonLength(routes[0].prefix, routes[len(routes)-1].prefix)
		own := leading(routes, func(r Route) bool { return len(r.prefix) == shared })
		rest = slices.Clone(own)
		above := inherited + weightOf(own)
		for longer := routes[len(own):]; len(longer) > 0; {
			next := longer[0].prefix[:shared+1]
			branch := leading(longer, func(r Route) bool { return strings.HasPrefix(r.prefix, next) })
			rest, longer = append(rest, x.divide(next, branch, above)...), longer[len(branch):]
		}
	}
	if len(rest) == 0 || weightOf(rest) < inherited {
		return rest
	}
	x.Lists[key], x.longest = nil, max(x.longest, len(key))
	return nil
}

// under returns the sorted texts that begin with a prefix.
func under(sorted []string, prefix string) []string {
	first, _ := slices.BinarySearch(sorted, prefix)
	return leading(sorted[first:], func(s string) bool { return strings.HasPrefix(s, prefix) })
}

// leading returns the elements before the first that fails a test.
func leading[T any](all []T, test func(T) bool) []T {
	for i, one := range all {
		if !test(one) {
			return all[:i]
		}
	}
	return all
}

func commonLength(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

func weightOf(routes []Route) (sum int) {
	for _, r := range routes {
		sum += r.weight
	}
	return sum
}
