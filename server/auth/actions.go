package auth

import (
	"path"
	"slices"
	"strings"
	"unicode"
)

// What audit records call actions that are no method of the API.
const (
	ActionSignIn = "sign-in"      // the first call with a key from an address for a day, or one without a valid key
	ActionReveal = "reveal"       // reads secrets in clear
	ActionLost   = "lost-records" // that many records were not kept
	ActionOther  = "other-calls"  // no method of the API, or too many to tell apart

	ActionSignCertificate = "sign-certificate" // for whoever joins or renews
)

// The results in audit records.
const (
	ResultOK      = "ok"
	ResultRefused = "refused" // the caller may not
	ResultFailed  = "failed"
)

// Results lists the results in audit records.
func Results() []string { return []string{ResultOK, ResultRefused, ResultFailed} }

// Actions lists the actions in audit records.
func Actions() []string {
	all := []string{ActionSignIn, ActionReveal, ActionLost, ActionOther, ActionSignCertificate}
	for method := range needs {
		all = append(all, ActionOf(method))
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ActionOf names a method of muster's API, by full gRPC name: delete-group for DeleteGroup.
func ActionOf(method string) string {
	if !Known(method) || !strings.HasPrefix(method, "/muster.v1.") {
		return ActionOther
	}
	var b strings.Builder
	for i, r := range path.Base(method) {
		if unicode.IsUpper(r) && i > 0 {
			b.WriteByte('-')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}
