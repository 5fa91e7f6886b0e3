package plugin

import (
	"regexp"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/catalog"
)

func removesHeader(named []string, header string) bool {
	for _, m := range otherSpellings(named...) {
		return regexp.MustCompile(`^(?:` + m.GetRemoveOnMatch().GetKeyMatcher().GetSafeRegex().GetRegex() + `)$`).MatchString(header)
	}
	return false
}

func TestOtherSpellings_RemovesExactlyTheLookalikes(t *testing.T) {
	name := rapid.StringMatching(`[ab]([-_.][ab]){0,2}`)
	rapid.Check(t, func(t *rapid.T) {
		named := rapid.SliceOfN(name, 1, 4).Draw(t, "named")
		for _, header := range rapid.SliceOfN(name, 10, 10).Draw(t, "sent") {
			want := !slices.Contains(named, header) && slices.ContainsFunc(named, func(n string) bool { return catalog.SameHeader(n, header) })
			if removesHeader(named, header) != want {
				t.Fatalf("with %v, %s: removed is not %v", named, header, want)
			}
		}
	})
}

func TestOtherSpellings_KeepsWhatTheProtocolAndTheGatewayWrite(t *testing.T) {
	for _, name := range []string{"content_length", "transfer_encoding", "X_Forwarded_For", "x_consumer_username", "x_muster_host"} {
		if removesHeader([]string{name}, catalog.Dashed(name)) {
			t.Errorf("%s removes %s", name, catalog.Dashed(name))
		}
	}
}
