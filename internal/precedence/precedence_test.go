package precedence

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func route(t *testing.T, fields string) *musterv1.Route {
	t.Helper()
	file, problems := resource.DecodeFile("routes.yaml", fmt.Appendf(nil, "routes: [{id: r, %s}]", fields))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return file.Resources[0].GetRoute()
}

func TestUntie(t *testing.T) {
	for _, c := range []struct {
		name, routes string
		want         []int64
	}{
		{"the earlier wins", `uri: /a; uri: /a, methods: [GET]; uri: /a`, []int64{0, -1, -2}},
		{"other paths and hosts", `uri: /a; uri: /a*; uri: /a, host: a.test; uri: /b`, []int64{0, 0, 0, 0}},
		{"spellings", `uri: /a, host: A.test; uri: /%61, host: a.test.`, []int64{0, -1}},
		{"other listeners", `uri: /a, listener_ids: [x]; uri: /a, listener_ids: [z]`, []int64{0, 0}},
		{"other methods", `uri: /a, methods: [GET]; uri: /a, methods: [PUT]; uri: /a, methods: [PUT, GET]`, []int64{0, 0, -1}},
		{"other values", `uri: /a, vars: [[arg_v, "==", "1"]]; uri: /a, vars: [[arg_v, "==", "2"]]; uri: /a, vars: [[arg_v, "==", "2.0"]]`, []int64{0, 0, -1}},
		{"a lower priority stays lower", `uri: /a, priority: -1; uri: /a; uri: /a; uri: /a, priority: -9`, []int64{-2, 0, -1, -9}},
		{"through another URI", `uri: /a; uris: [/a, /b]; uri: /b, priority: -1`, []int64{0, -1, -2}},
		{"parameters stay before a prefix", `uri: /a/*; uri: "/a/:x"; uri: "/a/:z"`, []int64{-1, 0, -1}},
		{"a path twice in one route", `uris: [/a, /a]`, []int64{0}},
		{"the lowest priority", `uri: /a, priority: -2147483648; uri: /a, priority: -2147483648`, []int64{-1 << 31, -1 << 31}},
	} {
		var routes []*Route
		for fields := range strings.SplitSeq(c.routes, ";") {
			routes = append(routes, New(route(t, fields), nil))
		}
		if got := Untie(routes); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestClaim_Takes(t *testing.T) {
	claim := func(text string) Claim {
		if path, isRegex := strings.CutPrefix(text, "~"); isRegex {
			return ClaimOf(route(t, fmt.Sprintf(`uri: /*, priority: %d, vars: [[uri, "~*", x]]`, len(path))), "/*", path)
		}
		return ClaimOf(route(t, "uri: "+text), text, text)
	}
	for pair, want := range map[string]bool{
		"/app* /app": true, "/app* /app/*": true, "/app/* /app/": true, "/app /app": true, "/* /": true, "/* ~/.+": true,
		"~/app /app": true, "~/app /App/*": true, "~/app/ /app*": true, "~/app ~/app(/|$)(.*)": true, "~/app$ /app": true,
		"/app /app*": false, "/app /app/": false, "/app/* /app*": false, "/app* /App": false, "/app* /apple": false, "/ /*": false,
		"/app* ~/app": false, "~/app/ ~/app": false, "~/app/ /app": false, "~/app$ /app/*": false, "~/.+ /*": false,
	} {
		first, second, _ := strings.Cut(pair, " ")
		if older, younger := claim(first), claim(second); want != (older.Path() == younger.Path() && younger.Takes(older)) {
			t.Errorf("%s takes requests of %s: want %t", second, first, want)
		}
	}
}
