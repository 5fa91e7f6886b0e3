package plugin

import (
	_ "embed" // the script
	"slices"
	"strings"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

// This file removes callers' credentials from requests: after the last plugin, unless that would also remove a plugin's own value.

const (
	// earlyRemoval follows the route's authentication, and removes what wire.HideHeader lists.
	earlyRemoval = "key-hide"
	// queryRemoval ends the chain, and removes what queryNote and ruleQueryNote name. Envoy's own ways of removing a
	// parameter decode the whole query and write it back so: a `%26` in another parameter would begin a new one.
	queryRemoval = "query-removal"
	// headerRemoval ends the chain, and removes the headers of global rules. Unlike the list of the route configuration, a
	// route can switch it off.
	headerRemoval = "header-removal"
)

// Private headers that name the query parameter of a route's key-auth, and that of a global rule's, as wire.HideHeader does. Only
// requests with that parameter have them, so no other request pays for a script.
const (
	queryNote     = wire.HideHeader + "-query"
	ruleQueryNote = wire.HideHeader + "-rule-query"
)

// absentName stands in wire.HideHeader where there is no header or no parameter to remove.
const absentName = wire.HideHeader

// RemovalNotes returns the private headers of this file. The route configuration must remove them.
func RemovalNotes() []string { return []string{wire.HideHeader, queryNote, ruleQueryNote} }

//go:embed key_auth_hide.lua
var hideScript string // begins with wire.HideKeysScript

// The scripts stand in the route configuration, where one Lua state for each of Envoy's threads serves all routes and chains.
func earlyRemover() Filter {
	return Filter{Name: earlyRemoval, Config: scripted(), Common: script(hideScript, nil), When: wire.HideHeader, Before: wire.JWTSignature}
}

func lateRemovers() []Filter {
	return []Filter{
		{Name: queryRemoval, Config: queryRemover(), Common: script(hideScript, nil), Last: true},
		{Name: headerRemoval, Config: &headermutationv3.HeaderMutation{}, Last: true},
	}
}

func queryRemover() proto.Message {
	var noted []*predicate
	notes := &headermutationv3.Mutations{}
	for _, header := range []string{queryNote, ruleQueryNote} {
		noted = append(noted, prefixed(header, absentName))
		notes.RequestMutations = append(notes.RequestMutations, addition(wire.HideHeader, "%REQ("+header+")%", corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD))
	}
	return choosing(&matcherv3.Matcher{
		MatcherType: &matcherv3.Matcher_MatcherList_{MatcherList: &matcherv3.Matcher_MatcherList{Matchers: []*matcherv3.Matcher_MatcherList_FieldMatcher{{
			Predicate: either(noted...),
			OnMatch:   inSequence(&headermutationv3.HeaderMutation{Mutations: notes}, scripted()),
		}}}},
		OnNoMatch: inPlace(packed(&rbacv3.RBAC{})), // as in Filter.Chooser
	})
}

// note returns the place as wire.HideHeader lists it.
func (p CredentialPlace) note() string {
	if p.InQuery {
		return absentName + "/" + strings.ReplaceAll(p.Name, "%", "%%")
	}
	return strings.ReplaceAll(p.Name, "%", "%%") + "/" + absentName
}

// noteQuery returns the mutations that write a note for queryRemoval. They must run while keyHeader has the parameter's value.
func noteQuery(header, parameter string) []*mutationrulesv3.HeaderMutation {
	return []*mutationrulesv3.HeaderMutation{
		addition(header, "%REQ("+keyHeader+")%", corev3.HeaderValueOption_ADD_IF_ABSENT),
		addition(header, CredentialPlace{Name: parameter, InQuery: true}.note(), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS),
	}
}

// Writing is what plugins do to the place of a credential, after authentication.
type Writing int

// The kinds of writing. Of several plugins, the greatest counts.
const (
	NotWritten Writing = iota
	// MayBeWritten means that the place can have the caller's value, a plugin's, or both.
	MayBeWritten
	// Replaced means that the caller's value is always gone.
	Replaced
)

// ReplacesHeaders reports whether a plugin of the access phase replaces every header that it sets, also without a new value.
func ReplacesHeaders(plugin string) bool {
	return plugin == "forward-auth" || plugin == "auth-request" || plugin == "opa"
}

// WritingOf returns what some plugins do to a place. Code counts only if it names the header.
func (s *Plugins) WritingOf(configs []Configured, place CredentialPlace) (most Writing) {
	for _, c := range configs {
		switch {
		case c.Disabled():
		case s.IsCode(c.Name) && WrittenByCode(s.Sets(c), place), place.InQuery && addsParameter(c, place.Name):
			most = max(most, MayBeWritten)
		case !place.InQuery && (c.Name == "proxy-rewrite" || ReplacesHeaders(c.Name)):
			for _, w := range c.HeaderWrites() {
				switch {
				case w.Response || w.Name != place.Name:
				case w.Action == AddsHeader:
					most = max(most, MayBeWritten)
				default:
					return Replaced
				}
			}
		}
	}
	return most
}

// WrittenByCode reports whether code that sets some variables may write to a place.
func WrittenByCode(sets []string, place CredentialPlace) bool {
	return slices.Contains(sets, place.Variable()) || (place.InQuery && slices.Contains(sets, "args"))
}

// addsParameter reports whether the plugin is a proxy-rewrite whose new path has a query parameter.
func addsParameter(c Configured, name string) bool {
	if !c.RewritesPath() {
		return false
	}
	targets := []string{c.Config.GetFields()["uri"].GetStringValue()}
	for _, v := range c.Config.GetFields()["regex_uri"].GetListValue().GetValues() {
		targets = append(targets, v.GetStringValue())
	}
	return slices.ContainsFunc(targets, func(target string) bool {
		return strings.Contains(target, "?"+name+"=") || strings.Contains(target, "&"+name+"=")
	})
}

// RemoveCredentials removes the credentials in some places from the requests of a route or a global rule. It returns parts that
// the object must add.
func (o *Output) RemoveCredentials(places []CredentialPlace, writing func(CredentialPlace) Writing) (parts []Part) {
	// queryRemoval removes all noted parameters or none.
	earlyQuery := slices.ContainsFunc(places, func(p CredentialPlace) bool { return p.InQuery && writing(p) != NotWritten })
	if earlyQuery && o.global() {
		o.mutate(keySourceFilter, removal(ruleQueryNote))
	} else if earlyQuery {
		o.configure(queryRemoval, switchedOff())
	}
	for _, p := range places {
		switch w := writing(p); {
		case p.InQuery && p.Plugin == "key-auth" && !earlyQuery: // key-source notes it
			parts = append(parts, Part{Name: queryRemoval})
		case w == Replaced:
		case p.InQuery, w == MayBeWritten && p.Plugin != "htpasswd-auth": // that plugin has not read the header yet
			o.mutate(requestIDFilter, addition(wire.HideHeader, p.note(), corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD))
			parts = append(parts, Part{Name: earlyRemoval})
		case o.global():
			o.configure(headerRemoval, &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{
				RequestMutations: []*mutationrulesv3.HeaderMutation{removal(p.Name)},
			}})
		case !slices.Contains(o.PrivateHeaders, p.Name):
			o.PrivateHeaders = append(o.PrivateHeaders, p.Name)
		}
	}
	return parts
}

// KeepHeadersOfRules switches off, for a route, the late removal of the headers that global rules hide.
func (o *Output) KeepHeadersOfRules() { o.configure(headerRemoval, switchedOff()) }
