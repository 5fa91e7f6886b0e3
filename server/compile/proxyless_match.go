package compile

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

const (
	// maxNegated bounds the negated conditions of a route, each of which doubles its routes.
	maxNegated = 4
	// maxSpelled bounds the conditions that also match a header's spelling with underscores.
	maxSpelled = 3
	// maxGRPCRegex bounds a regular expression as it is sent. RE2 bounds the memory
	// of one, Go's regexp does not, and what RE2 refuses ends a grpc-js process.
	maxGRPCRegex = 1000
)

const regexTooLarge = "the regular expression is too large for gRPC clients"

// grpcWhen are conditions on a call that must all hold.
type grpcWhen struct {
	headers []*routev3.HeaderMatcher
	paths   []pathCondition
}

func (w grpcWhen) and(more grpcWhen) grpcWhen {
	return grpcWhen{slices.Concat(w.headers, more.headers), slices.Concat(w.paths, more.paths)}
}

// grpcMatch collects the conditions at a field of an object. Each of any is a choice of which at least one
// list of header matchers must hold.
type grpcMatch struct {
	c     *grpcCompiler
	key   resource.Key
	field string
	// subject is what has the conditions, for messages.
	subject string
	// guards is set if the conditions select the calls to refuse. One that clients cannot judge then counts as met.
	guards bool

	any   [][][]*routev3.HeaderMatcher
	paths []pathCondition
	// negated counts the negated conditions on headers.
	negated int
	// never is set when no call can fulfil the conditions, or one of them cannot be
	// judged by a client.
	never bool
}

// conditions returns the conditions of a route as alternatives; none when the route must be left out.
func (c *grpcCompiler) conditions(key resource.Key, r *musterv1.Route, all *conditions) []grpcWhen {
	route := &grpcMatch{c: c, key: key, field: "vars", subject: "route"}
	if methods := r.GetMethods(); len(methods) > 0 && !slices.Contains(methods, "POST") {
		route.matchesNone("methods", "gRPC calls use POST")
	}
	if len(r.GetRemoteAddrs()) > 0 {
		route.leaveOut("remote_addrs", "a proxyless gRPC client does not know its own remote address")
	}
	if len(listenersOf(c.service.Served().GetService(), r)) > 0 {
		route.leaveOut("listener_ids", "a proxyless gRPC client does not connect through a listener")
	}
	return route.each(all)
}

// each returns the alternatives of conditions.
func (m *grpcMatch) each(all *conditions) (out []grpcWhen) {
	for _, choice := range all.each() {
		one := *m
		for _, v := range choice.vars {
			one.one(v)
		}
		if !one.never && one.negated > maxNegated {
			one.leaveOut(m.field, fmt.Sprintf("more than %d negated conditions would become too many routes for gRPC clients", maxNegated))
			one.any = nil
		}
		if !one.never {
			for _, headers := range one.alternatives() {
				out = append(out, grpcWhen{headers, one.paths})
			}
		}
	}
	return out
}

func (m *grpcMatch) alternatives() [][]*routev3.HeaderMatcher {
	alternatives := [][]*routev3.HeaderMatcher{nil}
	for _, choice := range m.any {
		var next [][]*routev3.HeaderMatcher
		for _, a := range alternatives {
			for _, more := range choice {
				next = append(next, slices.Concat(a, more))
			}
		}
		alternatives = next
	}
	return alternatives
}

// cannot warns of a condition that clients cannot judge, and reports whether it counts as met.
func (m *grpcMatch) cannot(path, why string) bool {
	if m.guards {
		m.c.warn(m.key, path, why+": for their calls the condition counts as met", "")
	} else {
		m.c.warn(m.key, path, why+": the "+m.subject+" is omitted", "")
	}
	return m.guards
}

func (m *grpcMatch) leaveOut(path, why string) { m.never = !m.cannot(path, why) || m.never }

func (m *grpcMatch) matchesNone(path, why string) {
	m.never = true
	m.c.warn(m.key, path, why+", so the "+m.subject+" matches none", "")
}

// one adds one comparison.
func (m *grpcMatch) one(v resource.Condition) {
	path := m.field + v.Path
	value, negated, _ := comparisonOf(v) // it was compiled
	variable := catalog.VariableNamed(v.Var)
	header, onPath := variable.Header(), variable.Name == "uri" || variable.Name == "request_uri"
	switch {
	case variable.Name == "remote_addr":
		m.leaveOut(path, "a proxyless gRPC client does not know its own remote address")
	case header == ":method":
		if value.matches("POST") == negated {
			m.matchesNone(path, "gRPC calls use POST")
		}
	case strings.HasPrefix(v.Var, "arg_"):
		// A call has no query, and what is missing is unequal to everything. A query
		// matcher must not be sent either: with one grpc-js hangs calls.
		if !negated {
			m.matchesNone(path, "gRPC calls have no query string")
		}
	case onPath:
		m.paths = append(m.paths, pathCondition{value, negated, m, path})
	case variable.Name == "cookie_" && m.guards && !negated: // a call without cookies surely does not meet it
		m.cannot(path, fmt.Sprintf("gRPC clients cannot match the variable %q, only whether a call has cookies", v.Var))
		m.any = append(m.any, [][]*routev3.HeaderMatcher{{{Name: "cookie", HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true}}}})
	case header == "" || header == wire.HostHeader || strings.HasPrefix(header, ":"):
		m.leaveOut(path, fmt.Sprintf("gRPC clients cannot match the variable %q", v.Var))
	case hiddenHeader(header):
		m.leaveOut(path, fmt.Sprintf("gRPC clients cannot match the header %s, which is binary or reserved by gRPC", header))
	default:
		m.header(path, header, value, negated)
	}
}

// hiddenHeader reports whether clients do not see a header when they choose a route.
func hiddenHeader(name string) bool {
	return strings.HasSuffix(name, "-bin") || strings.HasPrefix(name, "grpc-") ||
		slices.Contains([]string{"host", "te", "user-agent", "connection"}, name)
}

// header adds a condition on a header. Missing is unequal: of a negated
// condition the alternative is the header's absence, for clients do not agree on
// whether an inverted matcher holds without the header.
func (m *grpcMatch) header(path, name string, value matcher, negated bool) {
	h := &routev3.HeaderMatcher{Name: name, InvertMatch: negated}
	if len(value.values) == 1 {
		//lint:ignore SA1019 older clients refuse string_match
		h.HeaderMatchSpecifier = &routev3.HeaderMatcher_ExactMatch{ExactMatch: value.values[0]}
	} else {
		regex, ok := value.grpcRegex()
		if !ok {
			m.leaveOut(path, regexTooLarge)
			return
		}
		//lint:ignore SA1019 older clients refuse string_match
		h.HeaderMatchSpecifier = &routev3.HeaderMatcher_SafeRegexMatch{SafeRegexMatch: &matcherv3.RegexMatcher{Regex: regex}}
	}
	spellings := catalog.Spellings(name)
	if spellings = spellings[:min(2, len(spellings))]; len(m.any) >= maxSpelled {
		spellings = spellings[:1]
	}
	var choice [][]*routev3.HeaderMatcher
	var missing []*routev3.HeaderMatcher
	for _, spelling := range spellings {
		one := proto.CloneOf(h)
		one.Name = spelling
		choice = append(choice, append(slices.Clip(missing), one))
		missing = append(missing, &routev3.HeaderMatcher{
			Name: spelling, InvertMatch: true,
			HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true},
		})
	}
	if negated {
		choice = append(choice, missing)
		m.negated++
	}
	m.any = append(m.any, choice)
}

// grpcRegex is plainRegex for the whole value.
func (m matcher) grpcRegex() (string, bool) {
	if m.values != nil {
		return plainRegex(alternatives(m.values))
	}
	return plainRegex(containing(m.regex))
}

// plainRegex writes a regex plainly and in a group of its own: grpc-js puts ^ and $ around it as it is, so that an
// alternative at the top would lose one of them. It is false for one that RE2 might find too large.
func plainRegex(regex string) (string, bool) {
	re, err := syntax.Parse(regex, syntax.Perl)
	if err != nil {
		return "", false // unreachable: it was validated
	}
	plain := re.Simplify().String()
	return "(?:" + plain + ")", len(plain) <= maxGRPCRegex
}

// matches reports whether a known value fulfils the matcher.
func (m matcher) matches(value string) bool {
	if m.values != nil {
		return slices.Contains(m.values, value)
	}
	re, err := regexp.Compile(m.regex)
	return err == nil && re.MatchString(value)
}
