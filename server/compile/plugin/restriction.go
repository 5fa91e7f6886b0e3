package plugin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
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

// refusedStatuses are those for which the listener has a mapper: see wire.RefusalText.
const refusedStatuses = `"x-only": [401, 403, 404], "x-reason": "the status codes of rejections are fixed in the listener"`

// refuse has requests that meet any of the conditions answered with a status and a body, "" or
// a JSON object.
func (o *Output) refuse(plugin string, status int, body string, when ...*rbacconfigv3.Permission) {
	anyone := []*rbacconfigv3.Principal{{Identifier: &rbacconfigv3.Principal_Any{Any: true}}}
	o.refusePolicy(plugin, status, body, &rbacconfigv3.Policy{Permissions: when, Principals: anyone})
}

func (o *Output) refusePolicy(plugin string, status int, body string, policy *rbacconfigv3.Policy) {
	name := fmt.Sprintf("%d:%s", status, plugin)
	switch {
	case body == "":
	case o.global():
		// No metadata belongs to all routes, so that the name holds the text. Envoy replaces
		// blanks in it.
		name += strings.ReplaceAll(body, " ", `\u0020`)
	default:
		o.say(name, body)
	}
	o.Guards = true
	o.enable(restrictions, &rbacv3.RBACPerRoute{Rbac: &rbacv3.RBAC{Rules: &rbacconfigv3.RBAC{
		Action: rbacconfigv3.RBAC_DENY, Policies: map[string]*rbacconfigv3.Policy{name: policy},
	}}})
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
