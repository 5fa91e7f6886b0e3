package overlap

import (
	"fmt"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// The most specific host takes precedence, and then the longest path.
func TestIndex_TakenBy(t *testing.T) {
	for _, c := range []struct {
		old, added    string
		leaving, want bool
	}{
		{`uri: /a`, `uri: /a`, false, true},
		{`uri: /a/*`, `uri: /a/b`, false, true},
		{`uri: /*`, `uri: /a/*`, false, true},
		{`uri: "/u/:id"`, `uri: /u/me`, false, true},
		{`uri: /u/me/*`, `uri: "/u/:id/keys"`, false, true},
		{`uri: /a/b`, `uri: /a/*, host: a.test`, false, true},
		{`uri: /a, host: "*.test"`, `uri: /a, host: A.test`, false, true},
		{`uri: /a, methods: [GET]`, `uri: /a`, false, true},
		{`uri: /a/b`, `uri: /a/*`, true, true},
		{`uri: /a/b`, `uri: /a/*`, false, false},
		{`uri: /a`, `uri: /a/b`, false, false},
		{`uri: /a/*`, `uri: /b/*`, false, false},
		{`uri: /*, host: a.test`, `uri: /a`, false, false},
		{`uri: /*, host: a.test`, `uri: /*, host: b.test`, false, false},
		{`uri: /a, methods: [GET]`, `uri: /a, methods: [POST]`, false, false},
		{`uri: /a, status: 0`, `uri: /a`, false, false},
	} {
		routes := decode(t, fmt.Sprintf("routes: [{id: old, %s}, {id: added, %s}]", c.old, c.added))
		if routes[0].GetRoute().GetId() != "old" {
			routes[0], routes[1] = routes[1], routes[0]
		}
		var index Index
		index.Add(routes[0].GetRoute(), nil, c.leaving)
		if got := index.TakenBy(routes[1].GetRoute(), nil); (len(got) == 1) != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func decode(t *testing.T, text string) []*musterv1.Resource {
	t.Helper()
	file, problems := resource.DecodeFile("routes.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	return file.Resources
}
