package convert

import (
	"cmp"
	"maps"
	"net/url"
	"regexp/syntax"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/resource"
)

// ordered is a route with one URI whose precedence comes from another gateway.
//
// Muster prefers the most specific host, then the longest path, and only then the priority. A route
// that must win over one with a more specific host or a longer path therefore gets that host or path
// too, and a higher priority. It matches no more requests than before.
type ordered struct {
	// rank sorts by the source's precedence; the greatest wins.
	rank           string
	hosts, methods []string
	uri            string
	// regex matches the start of the route's paths. It may be empty if the URI has no parameters.
	regex string

	// The results of keepOrder: further URIs on the route's own hosts, and URIs on more specific hosts.
	priority int32
	uris     []string
	onHosts  map[string][]string
}

// position is a host and a path at which routes stand.
type position struct {
	host, literal string
	exact         bool
}

func positionOf(host, uri string) position {
	literal, parameters := resource.SplitURI(uri)
	literal, open := strings.CutSuffix(literal, "*")
	return position{host, literal, !open && parameters == ""}
}

// occupants sums up the routes at a position.
type occupants struct {
	position
	priority int32
	// methods has "" for a route that takes all.
	methods map[string]bool
}

// routeIndex finds positions by their paths, for a host and all hosts that it covers.
type routeIndex struct {
	all    map[position]*occupants
	byHost map[string]*radix.Txn[[]*occupants]
}

// keepOrder sets the results of the routes. The time is linear in the number of routes and of the pairs
// that muster would order differently.
func keepOrder(routes []*ordered) {
	routes = slices.SortedStableFunc(slices.Values(routes), func(a, b *ordered) int { return strings.Compare(a.rank, b.rank) })
	index := routeIndex{all: map[position]*occupants{}, byHost: map[string]*radix.Txn[[]*occupants]{}}
	first := 0 // of the current rank; the index has the lower ones
	for i, r := range routes {
		for ; routes[first].rank != r.rank && first < i; first++ {
			index.add(routes[first])
		}
		index.outrank(r)
	}
}

// levels returns the route's hosts, "" for all.
func (r *ordered) levels() []string {
	if len(r.hosts) == 0 {
		return []string{""}
	}
	return r.hosts
}

func (x routeIndex) add(r *ordered) {
	for _, host := range r.levels() {
		for _, uri := range append([]string{r.uri}, r.uris...) {
			x.occupy(positionOf(host, uri), r)
		}
	}
	for host, uris := range r.onHosts {
		for _, uri := range uris {
			x.occupy(positionOf(host, uri), r)
		}
	}
}

func (x routeIndex) occupy(at position, r *ordered) {
	o := x.all[at]
	if o == nil {
		o = &occupants{position: at, methods: map[string]bool{}}
		x.all[at] = o
		for _, host := range coveringHosts(at.host) {
			if x.byHost[host] == nil {
				x.byHost[host] = radix.New[[]*occupants]().Txn()
			}
			others, _ := x.byHost[host].Get([]byte(at.literal))
			x.byHost[host].Insert([]byte(at.literal), append(others, o))
		}
	}
	o.priority, o.methods[""] = max(o.priority, r.priority), o.methods[""] || len(r.methods) == 0
	for _, method := range r.methods {
		o.methods[method] = true
	}
}

// coveringHosts returns a host, the wildcards that match it, and "".
func coveringHosts(host string) []string {
	all := []string{host}
	for _, rest, more := strings.Cut(host, "."); more; _, rest, more = strings.Cut(rest, ".") {
		all = append(all, "*."+rest)
	}
	return slices.Compact(append(all, ""))
}

// outrank puts a route ahead of all those in the index that may match one of its requests.
func (x routeIndex) outrank(r *ordered) {
	own, program := positionOf("", r.uri), programOf(r.regex)
	uris, onHosts := map[string]bool{}, map[string]map[string]bool{}
	for _, host := range r.levels() {
		if x.byHost[host] == nil {
			continue
		}
		stand := func(o *occupants, uri string) {
			switch {
			case !slices.Contains(r.levels(), o.host):
				if onHosts[o.host] == nil {
					onHosts[o.host] = map[string]bool{}
				}
				onHosts[o.host][uri] = true
			case uri != r.uri:
				uris[uri] = true
			}
		}
		visit := func(_ []byte, found []*occupants) bool {
			for _, o := range found {
				switch shared := o.methods[""] || len(r.methods) == 0 || slices.ContainsFunc(r.methods, func(m string) bool { return o.methods[m] }); {
				case !shared:
				case o.literal == own.literal && o.exact == own.exact:
					r.priority = max(r.priority, o.priority+1)
					stand(o, r.uri)
				case len(o.literal) <= len(own.literal) && !o.exact: // only its host can put it first
					stand(o, r.uri)
				case len(o.literal) >= len(own.literal) && !own.exact && canBegin(program, o.literal, o.exact):
					r.priority = max(r.priority, o.priority+1)
					if o.exact {
						stand(o, o.literal)
					} else {
						stand(o, o.literal+"*")
					}
				}
			}
			return false
		}
		x.byHost[host].Root().WalkPath([]byte(own.literal), visit)
		x.byHost[host].Root().WalkPrefix([]byte(own.literal), visit)
	}
	r.uris, r.onHosts = slices.Sorted(maps.Keys(uris)), map[string][]string{}
	for host, uris := range onHosts {
		r.onHosts[host] = slices.Sorted(maps.Keys(uris))
	}
}

// copies groups the further hosts of a route by their URIs, and visits the groups in a stable order.
func (r *ordered) copies(visit func(hosts, uris []string)) {
	groups := map[string][]string{}
	for _, host := range slices.Sorted(maps.Keys(r.onHosts)) {
		key := strings.Join(r.onHosts[host], " ")
		groups[key] = append(groups[key], host)
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		visit(groups[key], r.onHosts[groups[key][0]])
	}
}

// needsRegex reports whether the route has got URIs that match more than its own does.
func (r *ordered) needsRegex() bool {
	_, parameters := resource.SplitURI(r.uri)
	return parameters != "" && len(r.uris)+len(r.onHosts) > 0
}

// programOf returns nil for an empty or invalid regular expression.
func programOf(regex string) *syntax.Prog {
	re, err := syntax.Parse(regex, syntax.Perl)
	if err != nil || regex == "" {
		return nil
	}
	program, _ := syntax.Compile(re.Simplify()) // it never fails
	return program
}

// canBegin reports whether a program may match the start of a path that begins with a text or, with
// whole, is that text. It errs towards true, and nil matches everything.
func canBegin(program *syntax.Prog, text string, whole bool) bool {
	if program == nil {
		return true
	}
	decoded, _ := url.PathUnescape(text)
	runes := []rune(cmp.Or(decoded, text))
	type state struct {
		pc uint32
		at int
	}
	seen := map[state]bool{}
	for todo := []state{{uint32(program.Start), 0}}; len(todo) > 0; {
		s := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if seen[s] {
			continue
		}
		seen[s] = true
		switch inst := &program.Inst[s.pc]; {
		case inst.Op == syntax.InstMatch, s.at == len(runes) && !whole:
			return true
		case inst.Op == syntax.InstFail:
		case inst.Op == syntax.InstAlt, inst.Op == syntax.InstAltMatch:
			todo = append(todo, state{inst.Out, s.at}, state{inst.Arg, s.at})
		case inst.Op == syntax.InstEmptyWidth && syntax.EmptyOp(inst.Arg)&syntax.EmptyEndText != 0 && s.at < len(runes):
		case inst.Op == syntax.InstEmptyWidth, inst.Op == syntax.InstCapture, inst.Op == syntax.InstNop:
			todo = append(todo, state{inst.Out, s.at})
		case s.at < len(runes) && inst.MatchRune(runes[s.at]):
			todo = append(todo, state{inst.Out, s.at + 1})
		}
	}
	return false
}
