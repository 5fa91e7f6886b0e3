package compile

import (
	"net/url"
	"regexp"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestRequestPath(t *testing.T) {
	for path, want := range map[string]string{
		"/plain/a-b_c.d~e": "/plain/a-b_c.d~e", "/é": "/%C3%A9", "/a|b": "/a%7Cb", "/a b": "/a%20b",
		"/a%20b": "/a%20b", "/a%c3%bc": "/a%C3%BC", "/%41": "/A", "/a%2Fb": "/a/b", "/100%": "/100%25", "/%zz": "/%25zz", "/%2": "/%252",
		"/v1/things:get": "/v1/things:get", "/a?b": "/a%3Fb",
	} {
		if got := requestPath(path); got != want {
			t.Errorf("%s: %s, want %s", path, got, want)
		}
		if again := requestPath(want); again != want {
			t.Errorf("%s: becomes %s when it is done again", want, again)
		}
	}
}

func TestQueryValue_AnyEscaping(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		value := rapid.StringMatching(`[a-c &=+%/é.~#]{0,6}`).Draw(t, "value")
		other := rapid.StringMatching(`[a-c &=+%/é.~#]{0,6}`).Draw(t, "other")
		re := regexp.MustCompile(`^(?:` + written([]string{value}) + `)$`)
		for _, form := range []string{url.QueryEscape(value), strings.ReplaceAll(url.QueryEscape(value), "%C3%A9", "é"), strings.ReplaceAll(url.QueryEscape(value), "+", "%20")} {
			if !re.MatchString(form) {
				t.Errorf("%q as %s is not found by %s", value, form, re)
			}
		}
		if form := url.QueryEscape(other); other != value && re.MatchString(form) {
			t.Errorf("%q as %s is found by %s", other, form, re)
		}
	})
}
