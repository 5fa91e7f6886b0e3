package precedence

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Claim is what one URI of a route takes of the path of an Ingress. It is comparable.
type Claim struct {
	literal string
	// open says that any text may follow the literal.
	open bool
	// regex says that the route has the URI /*, and a condition on the path.
	regex    bool
	priority int64
}

// ByRegex reports whether a route has a condition on the path.
func ByRegex(r *musterv1.Route) bool {
	return slices.ContainsFunc(r.GetVars().GetValues(), func(condition *structpb.Value) bool {
		parts := condition.GetListValue().GetValues()
		return len(parts) > 0 && parts[0].GetStringValue() == "uri"
	})
}

// tail matches the end of a regular expression that names nothing, such as (/|$)(.*).
var tail = regexp.MustCompile(`[.(\[$?*+][^\pL\pN]*$`)

// ClaimOf returns the claim of a URI of a route that was made of a path, as the Ingress has it.
func ClaimOf(r *musterv1.Route, uri, path string) Claim {
	if uri == "/*" && ByRegex(r) {
		end := tail.FindString(path)
		return Claim{strings.TrimSuffix(path, end), strings.TrimPrefix(end, "?") != "$", true, resource.RoutePriority(r)}
	}
	literal, open := strings.CutSuffix(uri, "*")
	return Claim{literal, open, false, resource.RoutePriority(r)}
}

// Path is equal for the claims of one path, whatever its type, case and final slash.
func (c Claim) Path() string { return strings.ToLower(strings.TrimRight(c.literal, "/")) }

// Takes reports whether muster may give the claim's route requests of an older claim with the same [Claim.Path].
func (c Claim) Takes(older Claim) bool {
	atRoot := func(c Claim) bool { return c.regex || (c.open && c.literal == "/") }
	switch {
	case atRoot(c) && atRoot(older):
		return c.priority >= older.priority || !older.regex
	case c.regex: // a longer URI comes first
		return false
	case older.regex:
		withinOlder := older.open && len(c.literal) >= len(older.literal)
		sameLength := len(c.literal) == len(older.literal)
		coversOlder := c.open && len(c.literal) < len(older.literal)
		return withinOlder || sameLength || coversOlder
	case older.open:
		return strings.HasPrefix(c.literal, older.literal)
	}
	return !c.open && c.literal == older.literal
}
