package idp

import (
	"fmt"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// person returns whom the claims of a verified token name, with their roles.
func (f *file) person(claims map[string]any) (auth.Identity, error) {
	name, _ := claims[f.NameClaim].(string)
	if err := auth.CheckKeyName(name); err != nil {
		return auth.Identity{}, fmt.Errorf("claim %q of the ID token: %w; see name_claim and scopes in the servers' oidc_file", f.NameClaim, err)
	}
	trusted := f.NameClaim != "email" || f.AssumeVerified
	for _, claim := range []string{"email_verified", "xms_edov"} { // the second is Entra ID's
		if verified, said := claims[claim]; said && f.NameClaim == "email" {
			if trusted = isTrue(verified); !trusted {
				return auth.Identity{}, fmt.Errorf("the identity provider has not verified the email address %s", name)
			}
		}
	}
	if slices.ContainsFunc(f.Blocked, func(b string) bool { return strings.EqualFold(b, name) || strings.EqualFold(b, namePrefix+name) }) {
		return auth.Person(namePrefix + name), nil
	}
	claim := lookup(claims, f.GroupsClaim)
	groups, isList := claim.([]any)
	if !isList { // some providers write a single group as a string
		groups = []any{claim}
	}
	member := func(of string) bool { return slices.Contains(groups, any(of)) }
	var grants []*musterv1.Grant
	listed := false
	for _, b := range f.Roles {
		named := slices.ContainsFunc(b.People, func(p string) bool { return f.sameName(p, name) })
		listed = listed || named
		if (named && trusted) || slices.ContainsFunc(b.MembersOf, member) {
			grants = append(grants, b.grant)
		}
	}
	switch {
	case len(grants) > 0:
	case listed:
		return auth.Identity{}, fmt.Errorf("the ID token does not say that the email address %s is verified; have the provider send email_verified, "+
			"or see name_claim and assume_email_verified in the servers' oidc_file", name)
	case claim == nil && (lookup(claims["_claim_names"], f.GroupsClaim) != nil || isTrue(claims["hasgroups"])):
		return auth.Identity{}, fmt.Errorf("%s is in too many groups for the ID token to list them; have the provider send only the groups "+
			"that are assigned to the application, or use app roles as groups_claim", name)
	case claim == nil:
		return auth.WithoutRole(namePrefix+name, fmt.Sprintf("the ID token has no claim %q", f.GroupsClaim)), nil
	default:
		return auth.WithoutRole(namePrefix+name, describeGroups(groups)), nil
	}
	return auth.Person(namePrefix+name, grants...), nil
}

// describeGroups quotes the first groups of a token, so that a person can compare their spelling with members_of.
// The text goes into the audit log, so it is bounded.
func describeGroups(groups []any) string {
	const shown = 5
	if len(groups) == 0 {
		return "the ID token lists no groups"
	}
	var names []string
	for _, group := range groups[:min(len(groups), shown)] {
		names = append(names, fmt.Sprintf("%.64q", fmt.Sprint(group)))
	}
	text := "the ID token lists the groups " + strings.Join(names, ", ")
	if more := len(groups) - shown; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

// sameName reports whether an entry of people grants its role to a name. It ignores the case of ASCII
// letters only, as Unicode folds other characters to them, such as the Kelvin sign to k. A subject is
// case-sensitive (OpenID Connect Core, section 2).
func (f *file) sameName(entry, name string) bool {
	lower := func(r rune) rune {
		if 'A' <= r && r <= 'Z' {
			return r + 'a' - 'A'
		}
		return r
	}
	return entry == name || (f.NameClaim != "sub" && strings.Map(lower, entry) == strings.Map(lower, name))
}

func isTrue(claim any) bool { return claim == true || claim == "true" || claim == "1" }

// lookup returns the claim at a dotted path, or nil. Names may contain dots themselves, as URLs do;
// the longest name takes precedence.
func lookup(claims any, path string) any {
	object, _ := claims.(map[string]any)
	if value, found := object[path]; found {
		return value
	}
	for i := strings.LastIndexByte(path, '.'); i >= 0; i = strings.LastIndexByte(path[:i], '.') {
		if value := lookup(object[path[:i]], path[i+1:]); value != nil {
			return value
		}
	}
	return nil
}
