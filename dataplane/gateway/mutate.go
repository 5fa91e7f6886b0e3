package gateway

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"strings"

	mutationv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
)

var errForbiddenHeader = errors.New(":-prefixed or host headers may not be modified")

// mutation is one change of a header.
type mutation struct {
	name      string // canonical
	remove    bool
	matching  func(string) bool // removes all headers whose names match
	value     format
	action    corev3.HeaderValueOption_HeaderAppendAction
	keepEmpty bool
}

// mutations are applied in order.
type mutations []mutation

func (ms mutations) apply(x *exchange, h, resp http.Header) {
	for i := range ms {
		ms[i].apply(x, h, resp)
	}
}

func (m *mutation) apply(x *exchange, h, resp http.Header) {
	if m.remove {
		delete(h, m.name)
		return
	}
	if m.matching != nil {
		maps.DeleteFunc(h, func(name string, _ []string) bool { return m.matching(name) })
		return
	}
	var old []string
	var exists bool
	if m.action != corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD {
		old, exists = h[m.name]
	}
	if exists && m.action == corev3.HeaderValueOption_ADD_IF_ABSENT || !exists && m.action == corev3.HeaderValueOption_OVERWRITE_IF_EXISTS {
		return
	}
	value := m.value.eval(x, resp)
	if value == "" && !m.keepEmpty {
		return
	}
	if exists && m.action == corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD {
		// Not in place: the slice may be shared with what the server reads.
		h[m.name] = append(old[:len(old):len(old)], value)
		return
	}
	h[m.name] = x.single(value)
}

func newAppend(o *corev3.HeaderValueOption) (mutation, error) {
	m := mutation{action: o.GetAppendAction(), keepEmpty: o.GetKeepEmptyValue()}
	key := o.GetHeader().GetKey()
	if err := mutable(key); err != nil {
		return m, err
	}
	text := o.GetHeader().GetValue()
	var err error
	m.name = headerName(key)
	if m.value, err = newFormat(text); err != nil {
		return m, fmt.Errorf("header %q: %w", key, err)
	}
	return m, nil
}

func mutable(name string) error {
	if name == "" || strings.HasPrefix(name, ":") || strings.EqualFold(name, "host") {
		return fmt.Errorf("header %q: %w", name, errForbiddenHeader)
	}
	return nil
}

// newMutations compiles the list of a header_mutation filter.
func newMutations(list []*mutationv3.HeaderMutation) (mutations, error) {
	var out mutations
	for _, hm := range list {
		switch a := hm.GetAction().(type) {
		case *mutationv3.HeaderMutation_Remove:
			if err := mutable(a.Remove); err != nil {
				return nil, err
			}
			out = append(out, mutation{name: headerName(a.Remove), remove: true})
		case *mutationv3.HeaderMutation_RemoveOnMatch_:
			matching, err := newNameMatch(a.RemoveOnMatch.GetKeyMatcher())
			if err != nil {
				return nil, err
			}
			out = append(out, mutation{matching: matching})
		case *mutationv3.HeaderMutation_Append:
			m, err := newAppend(a.Append)
			if err != nil {
				return nil, err
			}
			out = append(out, m)
		default:
			return nil, fmt.Errorf("header mutation %T is not supported", a)
		}
	}
	return out, nil
}

// newNameMatch compiles a matcher of header names in lower case. It sees each header of each request, so
// names without the literal beginning of its regular expression are passed over at once.
func newNameMatch(m *matcherv3.StringMatcher) (stringMatch, error) {
	matches, err := newStringMatch(m)
	prefix := ""
	if re, err := regexp.Compile(strings.TrimPrefix(m.GetSafeRegex().GetRegex(), "^")); err == nil {
		prefix, _ = re.LiteralPrefix()
	}
	return func(name string) bool {
		return strings.EqualFold(truncate(name, len(prefix)), prefix) && matches(strings.ToLower(name))
	}, err
}

// newHeaderOptions compiles the lists of routes, virtual hosts and route configurations.
// Headers are removed first, then added.
func newHeaderOptions(remove []string, add []*corev3.HeaderValueOption) (mutations, error) {
	var out mutations
	for _, name := range remove {
		if err := mutable(name); err != nil {
			return nil, err
		}
		out = append(out, mutation{name: headerName(name), remove: true})
	}
	for _, o := range add {
		m, err := newAppend(o)
		if err != nil {
			return nil, err
		}
		out = append(out, m)
	}
	return out, nil
}
