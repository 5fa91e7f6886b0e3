package plugin

import (
	"fmt"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
)

// Override is a setting of a global rule that gives way to another rule's, because only one value can hold.
type Override struct {
	// Subject says what both rules set, such as "the request header x-tenant". It contains no value.
	Subject       string
	Winner, Loser RuleField
	// OfHeader is set if the subject is a header, and the loser has more than a default for it.
	OfHeader bool
}

// RuleField is a place in a global rule.
type RuleField struct {
	Rule resource.Key
	// Owner is that of the rule, "" without one.
	Owner string
	Path  string
}

// claim is a value that a plugin of a global rule gives to something that can have only one.
type claim struct {
	// field is the plugin's, and subject is that of Override.
	field, subject string
	// name tells apart the things with one subject. Like value, it may be a secret.
	name, value string
	// action is 0 unless the subject is a header. isDefault is set for an AddsHeader that has no effect after another.
	action    HeaderAction
	isDefault bool
	// statuses limits the claim to some responses, as responseVars.statuses does; nil for all.
	statuses []any
}

// canFollow reports whether a claim and an earlier one can both apply.
func (c claim) canFollow(earlier claim) bool {
	return c.action == earlier.action && (c.action == RemovesHeader || (c.action == AddsHeader && !c.isDefault))
}

type heldClaim struct {
	claim
	by RuleField
}

// claim reports whether the plugin being compiled is to apply a value. It is not if the rule of another owner has
// claimed the subject. That is an Override, unless the values are the same. Outside of global rules every claim holds.
func (o *Output) claim(c claim) bool {
	if o.rules == nil {
		return true
	}
	rule := o.rules.current
	own := RuleField{rule.Key, rule.Owner, "plugins." + o.plugin + "." + c.field}
	for _, held := range o.rules.claims[c.subject] {
		switch {
		case held.by.Owner == rule.Owner, held.name != c.name, !overlap(held.statuses, c.statuses):
		case held.value == c.value && slices.Equal(held.statuses, c.statuses):
			return false
		case !c.canFollow(held.claim):
			rule.Overrides = append(rule.Overrides, Override{Subject: c.subject, Winner: held.by, Loser: own, OfHeader: c.action != 0 && !c.isDefault})
			return false
		}
	}
	o.rules.claims[c.subject] = append(o.rules.claims[c.subject], heldClaim{c, own})
	return true
}

// overlap reports whether two results of responseVars.statuses have a status in common.
func overlap(a, b []any) bool {
	if a == nil || b == nil {
		return true
	}
	for i := 2; i < len(a); i += 2 { // the first range is empty
		for j := 2; j < len(b); j += 2 {
			if a[i].(int) <= b[j+1].(int) && b[j].(int) <= a[i+1].(int) {
				return true
			}
		}
	}
	return false
}

// headerSubject is the subject of claims to a header, in any spelling.
func headerSubject(name string, place catalog.Places) string {
	name = catalog.Dashed(name)
	if place == catalog.InResponseHeaders {
		return "the response header " + name
	}
	if name == externalAddress { // see keepRealIP
		name = realIPHeader
	}
	return "the request header " + name
}

// claimHeaders claims the headers that the field `headers` changes, and returns the changes of those that it gets.
func (o *Output) claimHeaders(changes []*mutationrulesv3.HeaderMutation, place catalog.Places, statuses []any) []*mutationrulesv3.HeaderMutation {
	if o.rules == nil {
		return changes
	}
	claims := map[string]claim{}
	for _, m := range changes {
		subject, option := headerSubject(changedHeader(m), place), m.GetAppend()
		c, seen := claims[subject]
		action, isDefault := actionOf(m)
		overwritten := subject == headerSubject(realIPHeader, catalog.InRequestHeaders) // keepRealIP replaces the first value
		if overwritten || (seen && action != c.action) {
			action = SetsHeader
		}
		claims[subject] = claim{
			field: "headers", subject: subject, statuses: statuses, action: action, isDefault: isDefault && (c.isDefault || !seen),
			value: c.value + fmt.Sprintf("%s %t %d %q\n", strings.ToLower(changedHeader(m)), option != nil, option.GetAppendAction(), option.GetHeader().GetValue()),
		}
	}
	won := map[string]bool{}
	for _, subject := range sortedKeys(claims) {
		won[subject] = o.claim(claims[subject])
	}
	return slices.DeleteFunc(changes, func(m *mutationrulesv3.HeaderMutation) bool { return !won[headerSubject(changedHeader(m), place)] })
}
