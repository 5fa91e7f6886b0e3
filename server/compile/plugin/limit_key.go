package plugin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// maxKeyHeaders bounds the variables of a key beside the address: each multiplies its descriptors.
const maxKeyHeaders = 2

// checkLocalKey checks the key of a limit that Envoy counts.
func (c limitCountConfig) checkLocalKey(config Config) resource.Problems {
	if isShared(config) || c.KeyType == "constant" {
		return nil
	}
	names, headers := c.variables(), 0
	for _, name := range names {
		switch {
		case name == "remote_addr", sameForAll(name, config.where):
		case catalog.VariableNamed(name).UsableIn(catalog.InLocalLimits):
			headers++
		default:
			return problemAt("key", resource.CodeUnsupported, fmt.Sprintf("Envoy cannot count by the variable %q", name), limitHint(catalog.InLocalLimits))
		}
	}
	switch {
	case len(names) == 0:
		return problemAt("key", resource.CodeInvalid, "the combination names no variable", "for example \"$remote_addr $http_x_tenant\"")
	case headers > maxKeyHeaders:
		return problemAt("key", resource.CodeUnsupported, "more than two headers cannot be combined", "policy: group takes any number of variables")
	}
	return nil
}

func limitHint(place catalog.Places) string {
	return variablesHint(place) + "; server_addr, and on a route route_id and service_id, count all callers together"
}

// HintBeside implements resource.PluginHints. Beside code, a limit's unknown variable is probably one that the code defines.
func (s *Plugins) HintBeside(p resource.Problem, plugin string, where resource.Where, all map[string]*structpb.Struct) string {
	if p.Code != resource.CodeUnsupported || !slices.Contains([]string{"limit-conn", "limit-count", "limit-req"}, plugin) || s.byName[plugin] == nil {
		return ""
	}
	config := s.config(plugin, where, all[plugin])
	if config.schema == nil || !strings.HasSuffix(p.Path, "key") || !slices.ContainsFunc(sortedKeys(all), s.IsCode) {
		return ""
	}
	for _, u := range limitVariables(config) {
		if u.path == p.Path && catalog.VariableNamed(u.name).Name == "" {
			return codeKeyHint
		}
	}
	return ""
}

const codeKeyHint = "limits do not see the variables of Lua code: set a request header in the code, and use http_NAME as the key"

// keyParts returns the headers that a request is counted by, and "" for its address. A variable that
// no header holds is copied to a private one.
func (o *Output) keyParts(c limitCountConfig) []string {
	return c.partsOfKey(func(v catalog.Variable) string {
		header := wire.PrivateHeaderPrefix + "by-" + markOf([]byte(v.String()))
		o.mutate("response-rewrite", o.keyCopy(header, v)...) // that filter precedes all limits
		if !slices.Contains(o.PrivateHeaders, header) {
			o.PrivateHeaders = append(o.PrivateHeaders, header)
		}
		return header
	})
}

// keyCopy returns the mutations that write a variable into a private header. Envoy cannot decode a path, or a plus
// in a query, so the first characters with two spellings are all replaced by a bar.
func (o *Output) keyCopy(header string, v catalog.Variable) []*mutationrulesv3.HeaderMutation {
	const overwrite = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
	changes := []*mutationrulesv3.HeaderMutation{addition(header, v.LogFormat(), overwrite)}
	if v.Name == "uri" && o.set.KeepsSlashes() { // an empty value changes nothing
		changes = append(changes, addition(header, "%REQ("+wire.NormalPathHeader+")%", overwrite))
	}
	spelled, known := twoSpellings[v.Name]
	if !known {
		return changes
	}
	regex, rewrite := "", `\1`
	for i := range spelled.most {
		regex = spelled.regex + `(\C*?)` + regex
		rewrite += `|\` + strconv.Itoa(i+2)
		if i < spelled.most-1 {
			regex = "(?:" + regex + ")?"
		}
	}
	return append(changes, addition(header, fmt.Sprintf(wire.MatchingExtraction, header, spelled.regex, `(\C*?)`+regex, rewrite), overwrite))
}

// twoSpellings has, by variable, the characters that keyCopy replaces, and how many of them fit into a regular
// expression of CEL. A literal % would end the format.
var twoSpellings = map[string]struct {
	regex string
	most  int
}{
	"arg_": {`[ +]`, 8},
	"uri":  {`(?:[!$&-,:;=@\[\]]|\x25(?:2[146-9A-Ca-c]|3[ABDabd]|40|5[BDbd]))`, 2},
}

// partsOfKey is keyParts with a function that copies a variable and returns the header.
func (c limitCountConfig) partsOfKey(copyOf func(catalog.Variable) string) []string {
	var parts []string
	for _, name := range c.variables() {
		switch v := catalog.VariableNamed(name); {
		case !v.UsableIn(catalog.InLocalLimits): // the same for all requests
		case v.Header() == "" && name != "remote_addr":
			parts = append(parts, copyOf(v))
		default:
			parts = append(parts, v.Header())
		}
	}
	return parts
}

// by lists the ways of counting of one limit by parts. A missing header would leave a request
// uncounted, so each header has ways with it, and one without it.
func (d descriptor) by(parts []string) []descriptor {
	ways := []descriptor{d}
	for _, part := range parts {
		var next []descriptor
		for _, d := range ways {
			next = append(next, d.byPart(part, len(parts) == 1)...)
		}
		ways = next
	}
	for i, way := range ways {
		// A key that came out empty is API7's reason to count by address.
		counted := way.entries[len(d.entries):]
		if len(counted) > 0 && !slices.ContainsFunc(counted, isValue) {
			ways[i] = way.byAddress()
		}
	}
	return ways
}

// byPart lists the ways for one part. All spellings of a header share a counter; mixed ones are read
// only if the header is alone in the key.
func (d descriptor) byPart(header string, alone bool) []descriptor {
	has, lacks, spellings := "has-"+header, missingPrefix+header, catalog.Spellings(header)
	switch {
	case header == "":
		return []descriptor{d.byAddress()}
	case strings.HasPrefix(header, ":"):
		return []descriptor{d.with(requestHeader(header), header, "")}
	case header == wire.HostHeader:
		// Envoy cannot lower the case. A host with capitals counts as missing, not as a new host.
		lower := &routev3.HeaderMatcher{Name: header, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: &matcherv3.StringMatcher{
			MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{Regex: "[^A-Z]+"}},
		}}}
		return []descriptor{d.where(has, true, lower).with(requestHeader(header), header, ""), d.where(lacks, false, lower)}
	case len(spellings) == 1:
		return []descriptor{d.with(requestHeader(header), header, ""), d.where(lacks, false, presence(header, true))}
	case !alone:
		spellings = spellings[:2]
	}
	var ways []descriptor
	var earlier []*routev3.HeaderMatcher
	for i, spelling := range spellings {
		value := requestHeader(spelling)
		value.GetRequestHeaders().DescriptorKey = header
		way := d.where(has, true, append(slices.Clip(earlier), presence(spelling, true))...).with(value, header, "")
		way.again = way.again || i > 0
		ways, earlier = append(ways, way), append(earlier, presence(spelling, false))
	}
	return append(ways, d.where(lacks, true, earlier...))
}

// missingPrefix begins the keys of entries that stand for a missing header.
const missingPrefix = "no-"

func isValue(e *ratelimitv3.RateLimitDescriptor_Entry) bool {
	return e.Value == "" || !strings.HasPrefix(e.Key, missingPrefix)
}

// where restricts a way to the requests that match all headers or, without match, to the others.
func (d descriptor) where(key string, match bool, headers ...*routev3.HeaderMatcher) descriptor {
	return d.with(&routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_HeaderValueMatch_{
		HeaderValueMatch: &routev3.RateLimit_Action_HeaderValueMatch{DescriptorKey: key, DescriptorValue: "1", ExpectMatch: wrapperspb.Bool(match), Headers: headers},
	}}, key, "1")
}

func presence(header string, present bool) *routev3.HeaderMatcher {
	return &routev3.HeaderMatcher{Name: header, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: present}}
}

// countedVariables is the Plugin.Inspects of limits.
func countedVariables(c Config) (all []string) {
	for _, limit := range limitCountOf(c).all() {
		all = append(all, limit.variables()...)
	}
	return all
}

// limitVariables is the Plugin.variables of limits.
func limitVariables(c Config) (all []use) {
	place := catalog.InLocalLimits
	if isShared(c) {
		place = catalog.InSharedLimits
	}
	limit := limitCountOf(c)
	for i, one := range limit.all() {
		path := "key"
		if limit.Rules != nil {
			path = fmt.Sprintf("rules[%d].key", i)
		}
		for _, name := range one.variables() {
			if place == catalog.InLocalLimits || !sameForAll(name, c.where) {
				all = append(all, use{path, name, place})
			}
		}
	}
	return all
}

func requestHeader(name string) *routev3.RateLimit_Action {
	return &routev3.RateLimit_Action{ActionSpecifier: &routev3.RateLimit_Action_RequestHeaders_{
		RequestHeaders: &routev3.RateLimit_Action_RequestHeaders{HeaderName: name, DescriptorKey: name},
	}}
}
