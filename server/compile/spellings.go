package compile

import (
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
)

// anySpelling precedes the name in a matcher of `http_NAME` until spelled replaces it. No header
// name has a space.
const anySpelling = "any spelling of "

// A route is copied for every mixture of dashes and underscores if that takes at most maxMixtures
// copies. Otherwise each header gets two spellings, as far as maxSpellings copies allow.
const maxMixtures, maxSpellings = 8, 64

// spelled copies each route for the spellings of the headers in its conditions. Of a request's
// spellings the first in [catalog.Spellings] counts, so a client cannot override what a proxy has set.
func (c *routeCompiler) spelled(routes []*routev3.Route) []*routev3.Route {
	var out []*routev3.Route
	for _, route := range routes {
		var names []string
		mixtures := 1
		for _, h := range route.Match.Headers {
			if name, is := strings.CutPrefix(h.Name, anySpelling); is && !slices.Contains(names, name) {
				names, mixtures = append(names, name), min(mixtures*len(catalog.Spellings(name)), maxMixtures+1)
			}
		}
		if names == nil {
			out = append(out, route)
			continue
		}
		ways := [][]*routev3.HeaderMatcher{route.Match.Headers}
		for _, name := range names {
			spellings := catalog.Spellings(name)
			if mixtures > maxMixtures {
				spellings = spellings[:min(2, maxSpellings/len(ways))]
			}
			var next [][]*routev3.HeaderMatcher
			for _, way := range ways {
				next = append(next, spelledAs(way, spellings)...)
			}
			ways = next
		}
		for i, way := range ways {
			one := proto.CloneOf(route)
			one.Match.Headers = way
			out = append(out, one)
			if i > 0 {
				c.expect(route)
			}
		}
	}
	return out
}

// spelledAs returns the matchers once for each spelling of one header.
func spelledAs(matchers []*routev3.HeaderMatcher, spellings []string) [][]*routev3.HeaderMatcher {
	var ways [][]*routev3.HeaderMatcher
	for i, spelling := range spellings {
		var way []*routev3.HeaderMatcher
		last, possible := i == len(spellings)-1, true
		for _, h := range matchers {
			if h.Name == anySpelling+spellings[0] {
				// The last way also takes the requests without the header.
				h = proto.CloneOf(h)
				h.Name, h.TreatMissingHeaderAsEmpty = spelling, h.TreatMissingHeaderAsEmpty && last
				possible = possible && (last || h.GetStringMatch() != nil)
			}
			way = append(way, h)
		}
		for _, earlier := range spellings[:i] {
			way = append(way, absent(earlier))
		}
		if possible {
			ways = append(ways, way)
		}
	}
	return ways
}

func absent(header string) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: header, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{}}
}
