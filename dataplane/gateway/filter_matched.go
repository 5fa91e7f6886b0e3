package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	hashingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/input_matchers/consistent_hashing/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

var matchedType = filterType{
	config: (*matchingv3.ExtensionWithMatcher)(nil),
	fields: `
envoy.extensions.common.matching.v3.ExtensionWithMatcher: extension_config xds_matcher
xds.type.matcher.v3.Matcher: matcher_list matcher_tree on_no_match
xds.type.matcher.v3.Matcher.OnMatch: matcher action
xds.type.matcher.v3.Matcher.MatcherList: matchers
xds.type.matcher.v3.Matcher.MatcherList.FieldMatcher: predicate on_match
xds.type.matcher.v3.Matcher.MatcherList.Predicate: single_predicate and_matcher or_matcher not_matcher
xds.type.matcher.v3.Matcher.MatcherList.Predicate.PredicateList: predicate
xds.type.matcher.v3.Matcher.MatcherList.Predicate.SinglePredicate: input value_match custom_match
xds.type.matcher.v3.Matcher.MatcherTree: input prefix_match_map exact_match_map
xds.type.matcher.v3.Matcher.MatcherTree.MatchMap: map
xds.type.matcher.v3.StringMatcher: prefix safe_regex
xds.type.matcher.v3.RegexMatcher: google_re2 regex
xds.type.matcher.v3.RegexMatcher.GoogleRE2:
xds.core.v3.TypedExtensionConfig: name typed_config
envoy.type.matcher.v3.HttpRequestHeaderMatchInput: header_name
envoy.extensions.matching.input_matchers.consistent_hashing.v3.ConsistentHashing: threshold modulo
envoy.extensions.filters.http.composite.v3.Composite:
envoy.extensions.filters.http.composite.v3.ExecuteFilterAction: typed_config dynamic_config filter_chain
envoy.extensions.filters.http.composite.v3.FilterChainConfiguration: typed_config
envoy.extensions.filters.http.composite.v3.DynamicConfig: name config_discovery
`,
	newFilter: func(g *Gateway, m proto.Message, previous httpFilter) (httpFilter, error) {
		return g.newMatchedFilter(m.(*matchingv3.ExtensionWithMatcher), previous)
	},
}

// matchedFilter passes each request to one of several filters.
type matchedFilter struct{ choice choice }

// choice is a node of the matcher: another matcher or a filter. There is one for every
// request, so that none passes unfiltered.
type choice struct {
	matcher *requestMatcher
	name    string     // of a filter that ECDS delivers; empty if there is none
	filter  httpFilter // without a name, or until ECDS has delivered it; may be nil then
}

// requestMatcher takes the choice for a header's exact value, else the first branch that matches.
type requestMatcher struct {
	header   string
	exact    map[string]choice
	branches []branch
	none     choice
}

type branch struct {
	matches predicate
	choice  choice
}

type predicate func(x *exchange) bool

// newMatchedFilter compiles a composite. previous is the filter before the change, whose counters live on.
func (g *Gateway) newMatchedFilter(m *matchingv3.ExtensionWithMatcher, previous httpFilter) (*matchedFilter, error) {
	if !m.GetExtensionConfig().GetTypedConfig().MessageIs((*compositev3.Composite)(nil)) {
		return nil, errors.New("only a composite can have a matcher")
	}
	root, err := g.newRequestMatcher(m.GetXdsMatcher(), previous)
	if err != nil {
		return nil, err
	}
	return &matchedFilter{choice{matcher: root}}, nil
}

func (g *Gateway) newRequestMatcher(m *xdsmatcherv3.Matcher, previous httpFilter) (*requestMatcher, error) {
	var old map[string]choice
	if f, ok := previous.(*matchedFilter); ok {
		old, previous = f.choice.matcher.exact, f.choice.matcher.none.filter
	}
	none, err := g.newChoice(m.GetOnNoMatch(), previous)
	if err != nil {
		return nil, fmt.Errorf("on_no_match: %w", err)
	}
	out := &requestMatcher{none: none}
	if t := m.GetMatcherTree(); t != nil {
		if out.header, err = inputHeader(t.GetInput()); err != nil {
			return nil, err
		}
		out.exact = map[string]choice{}
		for value, on := range t.GetExactMatchMap().GetMap() {
			if out.exact[value], err = g.newChoice(on, old[value].filter); err != nil {
				return nil, fmt.Errorf("value %q: %w", value, err)
			}
		}
		out.branches, err = g.newPrefixes(out.header, t.GetPrefixMatchMap().GetMap())
		return out, err
	}
	for i, fm := range m.GetMatcherList().GetMatchers() {
		b := branch{}
		if b.matches, err = newPredicate(fm.GetPredicate()); err == nil {
			b.choice, err = g.newChoice(fm.GetOnMatch(), nil)
		}
		if err != nil {
			return nil, fmt.Errorf("matchers[%d]: %w", i, err)
		}
		out.branches = append(out.branches, b)
	}
	return out, nil
}

// newPrefixes compiles a map of prefixes. The longest match wins.
func (g *Gateway) newPrefixes(header string, all map[string]*xdsmatcherv3.Matcher_OnMatch) (out []branch, err error) {
	prefixes := make([]string, 0, len(all))
	for p := range all {
		prefixes = append(prefixes, p)
	}
	slices.SortFunc(prefixes, func(a, b string) int { return len(b) - len(a) })
	for _, p := range prefixes {
		b := branch{matches: onHeader(header, func(v string) bool { return strings.HasPrefix(v, p) })}
		if b.choice, err = g.newChoice(all[p], nil); err != nil {
			return nil, fmt.Errorf("prefix %q: %w", p, err)
		}
		out = append(out, b)
	}
	return out, nil
}

func newPredicate(p *xdsmatcherv3.Matcher_MatcherList_Predicate) (predicate, error) {
	switch p := p.GetMatchType().(type) {
	case *xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate_:
		return newSinglePredicate(p.SinglePredicate)
	case *xdsmatcherv3.Matcher_MatcherList_Predicate_NotMatcher:
		inner, err := newPredicate(p.NotMatcher)
		return func(x *exchange) bool { return !inner(x) }, err
	case *xdsmatcherv3.Matcher_MatcherList_Predicate_AndMatcher:
		all, err := newPredicates(p.AndMatcher)
		return func(x *exchange) bool {
			return !slices.ContainsFunc(all, func(p predicate) bool { return !p(x) })
		}, err
	case *xdsmatcherv3.Matcher_MatcherList_Predicate_OrMatcher:
		all, err := newPredicates(p.OrMatcher)
		return func(x *exchange) bool {
			return slices.ContainsFunc(all, func(p predicate) bool { return p(x) })
		}, err
	}
	return nil, errors.New("a predicate is empty")
}

func newPredicates(list *xdsmatcherv3.Matcher_MatcherList_Predicate_PredicateList) ([]predicate, error) {
	var out []predicate
	for _, p := range list.GetPredicate() {
		compiled, err := newPredicate(p)
		if err != nil {
			return nil, err
		}
		out = append(out, compiled)
	}
	return out, nil
}

// newSinglePredicate compiles a predicate on the value or the hash of a header.
func newSinglePredicate(p *xdsmatcherv3.Matcher_MatcherList_Predicate_SinglePredicate) (predicate, error) {
	header, err := inputHeader(p.GetInput())
	if err != nil {
		return nil, err
	}
	if m := p.GetValueMatch().GetSafeRegex(); m != nil {
		re, err := regexp.Compile(`^(?:` + m.GetRegex() + `)$`)
		return onHeader(header, re.MatchString), err
	}
	if m := p.GetValueMatch(); m != nil {
		prefix := m.GetPrefix()
		if prefix == "" {
			return nil, errors.New("a string matcher has no prefix")
		}
		return onHeader(header, func(v string) bool { return strings.HasPrefix(v, prefix) }), nil
	}
	h := &hashingv3.ConsistentHashing{}
	if err := p.GetCustomMatch().GetTypedConfig().UnmarshalTo(h); err != nil {
		return nil, err
	}
	modulo, threshold := uint64(h.GetModulo()), uint64(h.GetThreshold())
	if modulo == 0 {
		return nil, errors.New("consistent hashing: the modulo is 0")
	}
	return onHeader(header, func(v string) bool { return xxhash.Sum64String(v)%modulo >= threshold }), nil
}

// onHeader matches the value of a header, several lines joined as in Envoy. A request
// without the header does not match.
func onHeader(name string, matches func(value string) bool) predicate {
	return func(x *exchange) bool {
		values := x.headerValues(name)
		return len(values) > 0 && matches(strings.Join(values, ","))
	}
}

func inputHeader(input *xdscorev3.TypedExtensionConfig) (string, error) {
	m := &matcherv3.HttpRequestHeaderMatchInput{}
	if err := input.GetTypedConfig().UnmarshalTo(m); err != nil {
		return "", err
	}
	return headerName(m.GetHeaderName()), nil
}

func (g *Gateway) newChoice(m *xdsmatcherv3.Matcher_OnMatch, previous httpFilter) (c choice, err error) {
	if next := m.GetMatcher(); next != nil {
		c.matcher, err = g.newRequestMatcher(next, nil)
		return c, err
	}
	var config *anypb.Any
	if config = m.GetAction().GetTypedConfig(); config == nil {
		return c, errors.New("a matcher has to have an action for every request")
	}
	a := &compositev3.ExecuteFilterAction{}
	if err := config.UnmarshalTo(a); err != nil {
		return c, err
	}
	if chain := a.GetFilterChain(); chain != nil {
		c.filter, err = g.newFilterSequence(chain, previous)
		return c, err
	}
	config = a.GetTypedConfig().GetTypedConfig()
	if d := a.GetDynamicConfig(); d != nil {
		c.name, config = d.GetName(), d.GetConfigDiscovery().GetDefaultConfig()
		if config == nil {
			return c, nil
		}
	}
	c.filter, err = g.newFilter(config, previous)
	return c, err
}

// find returns the filter for a request, nil if ECDS has not delivered it.
func (c choice) find(x *exchange) httpFilter {
	for c.matcher != nil {
		c = c.matcher.choose(x)
	}
	if c.name != "" {
		if ext, ok := x.table.extensions.Get([]byte(c.name)); ok {
			return ext.filter
		}
	}
	return c.filter
}

func (m *requestMatcher) choose(x *exchange) choice {
	if values := x.headerValues(m.header); len(values) > 0 {
		if c, found := m.exact[strings.Join(values, ",")]; found {
			return c
		}
	}
	for i := range m.branches {
		if m.branches[i].matches(x) {
			return m.branches[i].choice
		}
	}
	return m.none
}

func (f *matchedFilter) begin(override any) activeFilter {
	return &matchedRequest{filter: f, override: override}
}

type matchedRequest struct {
	filter   *matchedFilter
	override any
	chosen   activeFilter
}

func (m *matchedRequest) request(x *exchange) *reply {
	if f := m.filter.choice.find(x); f == nil {
		m.chosen = missingFilter{}
	} else if m.chosen = f.begin(m.override); m.chosen == nil {
		return nil
	}
	return m.chosen.request(x)
}

func (m *matchedRequest) response(x *exchange, h http.Header) {
	if m.chosen != nil {
		m.chosen.response(x, h)
	}
}
