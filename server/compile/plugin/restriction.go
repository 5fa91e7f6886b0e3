package plugin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// restrictions is the filter by which all plugins keep requests out. Listeners of earlier
// versions have it, too, for ip-restriction alone.
const restrictions = "ip-restriction"

// uriBlockerFilter is another for uri-blocker, which runs before authentication.
const uriBlockerFilter = "uri-blocker"

// refusedStatuses are those for which the listener has a mapper: see wire.RefusalText.
const refusedStatuses = `"x-only": [401, 403, 404], "x-reason": "the status codes of rejections are fixed in the listener"`

// refuse has requests that meet any of the conditions answered with a status and a body, "" or
// a JSON object.
func (o *Output) refuse(plugin string, status int, body string, when ...*rbacconfigv3.Permission) {
	o.refusePolicy(plugin, status, body, anyClient(when...))
}

func (o *Output) refusePolicy(plugin string, status int, body string, policy *rbacconfigv3.Policy) {
	name := fmt.Sprintf("%d:%s", status, plugin)
	switch {
	case body == "":
	case o.global() || o.own != nil:
		// No metadata belongs to all routes, so that the name holds the text. Envoy replaces
		// blanks in it.
		name += strings.ReplaceAll(body, " ", `\u0020`)
	default:
		o.say(name, body)
	}
	switch {
	case o.own != nil:
		o.own.policies[name] = policy
	case o.plugin == "uri-blocker":
		o.enable(uriBlockerFilter, denyRoute(name, policy))
	default:
		if !o.global() && slices.Contains(replaceable, o.plugin) {
			policy.Permissions = []*rbacconfigv3.Permission{both(anyOf(policy.Permissions), except(replacedByConsumer(o.plugin)))}
		}
		o.enable(restrictions, denyRoute(name, policy))
		if o.plugin == "ip-restriction" {
			o.restrictCode(name, policy)
		}
	}
}

func denyRoute(name string, policy *rbacconfigv3.Policy) *rbacv3.RBACPerRoute {
	return &rbacv3.RBACPerRoute{Rbac: denyRules(map[string]*rbacconfigv3.Policy{name: policy})}
}

func denyRules(policies map[string]*rbacconfigv3.Policy) *rbacv3.RBAC {
	return &rbacv3.RBAC{Rules: &rbacconfigv3.RBAC{Action: rbacconfigv3.RBAC_DENY, Policies: policies}}
}

// anyRequest matches all requests of any of the clients.
func anyRequest(clients ...*rbacconfigv3.Principal) *rbacconfigv3.Policy {
	return &rbacconfigv3.Policy{Permissions: []*rbacconfigv3.Permission{{Rule: &rbacconfigv3.Permission_Any{Any: true}}}, Principals: clients}
}

// anyClient matches the requests that meet any of the conditions.
func anyClient(when ...*rbacconfigv3.Permission) *rbacconfigv3.Policy {
	return &rbacconfigv3.Policy{Permissions: when, Principals: []*rbacconfigv3.Principal{{Identifier: &rbacconfigv3.Principal_Any{Any: true}}}}
}

func notFrom(p *rbacconfigv3.Principal) *rbacconfigv3.Principal {
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_NotId{NotId: p}}
}

func fromAny(all ...*rbacconfigv3.Principal) *rbacconfigv3.Principal {
	return &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_OrIds{OrIds: &rbacconfigv3.Principal_Set{Ids: all}}}
}

func anyOf(rules []*rbacconfigv3.Permission) *rbacconfigv3.Permission {
	if len(rules) == 1 {
		return rules[0]
	}
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_OrRules{OrRules: &rbacconfigv3.Permission_Set{Rules: rules}}}
}

// say sets the body of the route's responses with some response code details, or by which a
// policy refuses.
func (o *Output) say(details, body string) {
	o.note(wire.RefusalTexts, map[string]*structpb.Value{details: structpb.NewStringValue(body)})
}

// note adds to the route's metadata.
func (o *Output) note(filter string, fields map[string]*structpb.Value) {
	if o.Metadata == nil {
		o.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{}}
	}
	if o.Metadata.FilterMetadata[filter] == nil {
		o.Metadata.FilterMetadata[filter] = &structpb.Struct{Fields: map[string]*structpb.Value{}}
	}
	for name, v := range fields {
		o.Metadata.FilterMetadata[filter].Fields[name] = v
	}
}

// said is the body with which API7 refuses: an object with one text.
func said(field, text string) string {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(map[string]string{field: text}) // it has nothing that JSON cannot hold
	return strings.TrimSpace(b.String())
}

func headerIs(name string, match *matcherv3.StringMatcher) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Header{Header: &routev3.HeaderMatcher{
		Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: match},
	}}}
}

func headerMissing(name string) *rbacconfigv3.Permission {
	return except(&rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Header{Header: &routev3.HeaderMatcher{
		Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: true},
	}}})
}

// unreadable matches a header that is not UTF-8 on Envoy 1.37, whose regular expressions find nothing
// in it. Other data planes match bytes.
func unreadable(name string) *rbacconfigv3.Permission {
	return both(except(headerMissing(name)), except(headerIs(name, regexMatcher(`(?s:.*)`))))
}

func except(p *rbacconfigv3.Permission) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_NotRule{NotRule: p}}
}

func both(rules ...*rbacconfigv3.Permission) *rbacconfigv3.Permission {
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_AndRules{AndRules: &rbacconfigv3.Permission_Set{Rules: rules}}}
}

// oneOf matches any of the texts.
func oneOf(texts []string) *matcherv3.StringMatcher {
	quoted := make([]string, len(texts))
	for i, t := range texts {
		quoted[i] = regexp.QuoteMeta(t)
	}
	return regexMatcher(strings.Join(quoted, "|"))
}

// containing matches a text in which any of the regular expressions finds something.
func containing(regexes []string) *matcherv3.StringMatcher {
	return regexMatcher(`(?s:.*)(?:(?:` + strings.Join(regexes, ")|(?:") + `))(?s:.*)`)
}

// checkRegexes refuses what RE2 does not know.
func checkRegexes(field string, regexes []string) resource.Problems {
	var problems resource.Problems
	for i, r := range regexes {
		if _, err := regexp.Compile("(?:" + r + ")"); err != nil { // that also finds a \Q without \E
			problems = append(problems, problemAt(fmt.Sprintf("%s[%d]", field, i), resource.CodeInvalid,
				"not a valid RE2 regular expression, which Envoy requires", `RE2 has no lookaround and no backreferences, and \Q needs its \E`)...)
		}
	}
	return problems
}
