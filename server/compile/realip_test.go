package compile_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// The route's blacklist would never see the address in X-Forwarded-For. With the feature it does: see the behaviour
// case real_ip_behind_a_rule.
func TestNext_WarnsOfRealIPByForwardedForBehindARuleWithAnotherHeader(t *testing.T) {
	rule := func(source string) string {
		return `global_rules: {real-ip: {source: ` + source + `, trusted_addresses: [10.0.0.1]}}`
	}
	route := func(realIP string) string {
		return withPlugins(`real-ip: {` + realIP + `}, ip-restriction: {blacklist: [192.0.2.7]}`)
	}
	const forwarded = "source: http_x_forwarded_for"
	for name, c := range map[string]struct {
		files    []string
		reported bool
	}{
		"the rule first":            {[]string{rule("http_x_client"), route(forwarded)}, true},
		"the route first":           {[]string{route(forwarded), rule("http_x_client")}, true},
		"the rule's source changes": {[]string{route(forwarded), rule("http_x_forwarded_for"), rule("http_x_client")}, true},
		"another spelling":          {[]string{rule("http_x_client"), route("source: http_X-Forwarded-For")}, true},
		"the same source":           {[]string{rule("http_x_forwarded_for"), route(forwarded)}, false},
		"another header":            {[]string{rule("http_x_client"), route("source: http_x_other")}, false},
		"disabled":                  {[]string{rule("http_x_client"), route(forwarded + ", _meta: {disable: true}")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			atEachLevel(t, func(t *testing.T, at uint32) {
				s, compiled := storeOfLevel(t, at), compile.Empty()
				var problems resource.Problems
				for _, file := range c.files {
					compiled, problems = nextWith(s, compiled, file)
				}
				warned := slices.ContainsFunc(compiled.Warnings(), func(p resource.Problem) bool { return strings.HasSuffix(p.Path, "real-ip.source") })
				if len(problems) > 0 || warned != (c.reported && !level.Level(at).Has(level.ArrivedHeaders)) {
					t.Errorf("problems %v, warnings %v", problems, compiled.Warnings())
				}
				if closed := closedObjects(compiled); len(closed) > 0 {
					t.Errorf("%v respond with 503", closed)
				}
			})
		})
	}
}
