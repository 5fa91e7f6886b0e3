package routeindex

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/wire"
)

func prefixMatch(prefix string) *routev3.RouteMatch {
	return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: prefix}}
}

func TestRouteOf(t *testing.T) {
	header := func(fields string) string {
		return `"prefix": "/", "headers": [{"name": "` + wire.PathHeader + `", ` + fields + `}]`
	}
	for match, want := range map[string]Route{
		`"prefix": "/a/b"`:                       {prefix: "/a/b"},
		`"path": "/a;x/b"`:                       {prefix: "/a"},
		`"pathSeparatedPrefix": "/a"`:            {prefix: "/a"},
		`"prefix": "/a?b"`:                       {prefix: "/a"},
		`"prefix": "/aé"`:                        {prefix: "/a"},
		`"prefix": "/a", "caseSensitive": false`: {},
		`"connectMatcher": {}`:                   {},

		`"prefix": "` + strings.Repeat("/", 300) + `"`: {prefix: strings.Repeat("/", maxPrefix)},

		`"safeRegex": {"regex": "/a\\.b/[^/]+"}`: {prefix: "/a.b/"},
		`"safeRegex": {"regex": "/ab?"}`:         {prefix: "/a"},
		`"safeRegex": {"regex": "/ab|/ac"}`:      {prefix: "/a"},
		`"safeRegex": {"regex": "/a|b"}`:         {},
		`"safeRegex": {"regex": "(?i)/a"}`:       {},
		`"safeRegex": {"regex": "/a\\C"}`:        {},

		header(`"stringMatch": {"prefix": "/a/"}`):                     {prefix: "/a/", stripped: true},
		header(`"stringMatch": {"exact": "/a"}`):                       {prefix: "/a", stripped: true},
		header(`"stringMatch": {"safeRegex": {"regex": "/a/.*"}}`):     {prefix: "/a/", stripped: true},
		header(`"stringMatch": {"suffix": "/a"}`):                      {prefix: "/"},
		header(`"stringMatch": {"prefix": "/a", "ignoreCase": true}`):  {prefix: "/"},
		header(`"stringMatch": {"prefix": "/a"}, "invertMatch": true`): {prefix: "/"},
	} {
		m := &routev3.RouteMatch{}
		if err := protojson.Unmarshal([]byte("{"+match+"}"), m); err != nil {
			t.Fatal(err)
		}
		if got := RouteOf(m, 0); got != want {
			t.Errorf("%s: got %+v, want %+v", match, got, want)
		}
	}
}

// randomRoute returns a match, and the paths that it matches.
func randomRoute(r *rand.Rand, literal string) (*routev3.RouteMatch, func(path string) bool) {
	switch r.IntN(4) {
	case 0:
		return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Path{Path: literal}}, func(path string) bool { return path == literal }
	case 1:
		regex := literal + []string{"?", "/[^/]+/a", "(?:;|%3B).*", "|/b.*"}[r.IntN(4)]
		return &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: regex}}},
			regexp.MustCompile("^(?:" + regex + ")$").MatchString
	case 2:
		m := prefixMatch("/")
		m.Headers = []*routev3.HeaderMatcher{{Name: wire.PathHeader, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{
			StringMatch: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: literal}},
		}}}
		return m, func(path string) bool { return strings.HasPrefix(withoutParameters(path), literal) }
	}
	return prefixMatch(literal), func(path string) bool { return strings.HasPrefix(path, literal) }
}

func withoutParameters(path string) string {
	segments := strings.Split(path, "/")
	for i := range segments {
		segments[i], _, _ = strings.Cut(segments[i], ";")
	}
	return strings.Join(segments, "/")
}

// Routes have further conditions, so a list must hold every route that matches the path, and not only the first.
func TestIndex_AListHasAllRoutesOfItsPathsInOrder(t *testing.T) {
	r := rand.New(rand.NewPCG(testseed.Value(), 0))
	pathOf := func(least int, words ...string) (path string) {
		for range least + r.IntN(3) {
			path += "/" + words[r.IntN(len(words))]
		}
		return path
	}
	indexed, withParameters := 0, 0
	for range 100 {
		var routes []Route
		var matches []func(string) bool
		base, least := pathOf(0, "a", "ab"), 1+r.IntN(2)
		for range MaxListed + 1 + r.IntN(400) {
			literal := base + pathOf(least, "a", "ab", "b", "c1", "c2", "")
			if r.IntN(40) == 0 {
				literal = pathOf(1, "a", "a;x", "")
			}
			m, match := randomRoute(r, literal)
			routes, matches = append(routes, RouteOf(m, 1+r.IntN(5))), append(matches, match)
		}
		x := New(routes)
		if x == nil {
			continue
		}
		indexed++
		checkCopies(t, x, routes)
		for range 200 {
			path := []string{base, "", strings.Replace(base, "a/", "a;x/", 1), base + "/a;"}[r.IntN(4)] + pathOf(1, "a", "ab", "b", "c1", "c2", "", "a;x", "c;1", ";", "z")
			list := x.For(path)
			if slices.Equal(list, x.WithParameters) {
				withParameters++
			}
			for i, match := range matches {
				if _, found := slices.BinarySearch(list, i); (match(path) && !found) || !slices.IsSorted(list) {
					t.Fatalf("seed %d: the list %v of %s lacks route %d, %+v, or is out of order", testseed.Value(), list, path, i, routes[i])
				}
			}
		}
	}
	if indexed < 50 || withParameters < 500 {
		t.Errorf("only %d tables had an index, and %d paths needed the list for parameters", indexed, withParameters)
	}
}

func checkCopies(t *testing.T, x *Index, routes []Route) {
	t.Helper()
	listed := 0
	for _, list := range x.Lists {
		for _, i := range list {
			listed += routes[i].weight
		}
	}
	if listed > 2*weightOf(routes) {
		t.Fatalf("the lists weigh %d, and the routes %d", listed, weightOf(routes))
	}
}

func TestIndex_ListsAreShortAndCopiesFew(t *testing.T) {
	for _, c := range []struct{ catchAlls, weight, longest int }{
		{catchAlls: 1, weight: 1, longest: 11},
		{catchAlls: 1, weight: 50, longest: 101},
		{catchAlls: 100, weight: 1, longest: 200},
	} {
		var routes []Route
		for i := range 1000 {
			routes = append(routes, RouteOf(prefixMatch(fmt.Sprintf("/api/s%03d/", i)), 1))
		}
		for range c.catchAlls {
			routes = append(routes, RouteOf(prefixMatch("/"), c.weight))
		}
		x := New(routes)
		checkCopies(t, x, routes)
		for key, list := range x.Lists {
			if len(list) > c.longest {
				t.Errorf("%+v: %q has %d routes", c, key, len(list))
			}
		}
	}
}

func TestNew_HasNoIndexThatCannotHelp(t *testing.T) {
	var few []Route
	for i := range MaxListed {
		few = append(few, RouteOf(prefixMatch(fmt.Sprint("/", i)), 1))
	}
	if New(few) != nil {
		t.Error("few routes have an index")
	}
	if New(slices.Repeat(few[:1], 100)) != nil {
		t.Error("routes of one path have an index")
	}
}
