package compile_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestFull_ClosesRoutesThatDataPlanesWouldReject(t *testing.T) {
	huge := strings.Repeat(`\pL{1000}`, 3)
	for field, closed := range map[string]bool{
		`vars: [[uri, "~~", '^/r/.{1,512}$']]`:                                    false,
		`vars: [[uri, "~~", '^/r/[^/]{1,1000}$'], [arg_a, "~~", '^.{1,1000}$']]`:  false,
		`vars: [[arg_a, "~~", '[^\x00-\x1f]'], [cookie_a, "~~", '[^[:ascii:]]']]`: false,
		`vars: [[uri, "~~", '[^\x00-\x1f]'], [host, "~~", '[^\x00-\x1f]']]`:       false,
		`plugins: {uri-blocker: {block_rules: ['[^\x00-\x1f]a']}}`:                false,
		`plugins: {uri-blocker: {block_rules: ['a.{1000}']}}`:                     false,
		`vars: [[http_a, "~~", '` + strings.Repeat(`.{1000}`, 50) + `']]`:         true,
		`plugins: {ua-restriction: {denylist: ['` + huge + `']}}`:                 true,
	} {
		view, _ := newStore(t).commitYAML(`routes: [{id: r, uri: /r/*, upstream: {nodes: []}, ` + field + `}]`)
		compiled, delta, problems := compile.Full(view)
		if problems, _ = problems.Warnings(); (len(problems) > 0) != closed || (compiled.Report(0).GetTotal() > 0) != closed {
			t.Errorf("%.60s: problems %.200v, %d faults", field, problems, compiled.Report(0).GetTotal())
		}
		takesAll := false
		for _, r := range delta.Upsert {
			if r.TypeURL != wire.VirtualHostType {
				continue
			}
			for _, route := range message(t, r).(*routev3.VirtualHost).GetRoutes() {
				takesAll = takesAll || (route.GetDirectResponse().GetStatus() == 503 && len(route.GetMatch().GetHeaders()) == 0)
				for _, h := range route.GetMatch().GetHeaders() {
					if _, err := regexp.Compile(h.GetStringMatch().GetSafeRegex().GetRegex()); err != nil {
						t.Errorf("%.60s: %.200v", field, err)
					}
				}
			}
		}
		if takesAll != closed {
			t.Errorf("%.60s: a route responds with 503 to all requests: %t", field, takesAll)
		}
	}
}

// The expected values are those of `envoy --mode validate` with Envoy 1.37 and 1.40.
func TestFull_RefusesExpressionsThatEnvoyRejects(t *testing.T) {
	const restriction = `plugins: {ua-restriction: {denylist: ['REGEX']}}`
	for regex, rejected := range map[string]bool{
		`\pL{1,255}`: false, `\p{^Han}\p{Any}\PC`: false, `\x{ff}\377`: false, `[一-龥]`: false, `\\p{ASCII}`: false, `\Q\x{100}\E`: false,
		`\pL{1000}`: true, strings.Repeat(`\p{Han}{1000}`, 6): true,
		`\p{ASCII}`: true, `\p{Letter}`: true, `\P{greek}`: true, `\pl`: true, `\p{Cn}`: true, `\p{LC}`: true,
		`[\x{4e00}-\x{9fa5}]`: true, `\400`: true, `\Qa\E\x{100}`: true,
	} {
		for _, file := range []string{
			`routes: [{id: x, uri: /x, upstream: {nodes: []}, ` + restriction + `}]`,
			`global_rules: [{id: x, ` + restriction + `}]`,
			`consumers: [{username: x, ` + restriction + `}]`,
			`{consumer_groups: [{id: g, ` + restriction + `}], consumers: [{username: x, group_id: g}]}`,
		} {
			view, _ := newStore(t).commitYAML(strings.Replace(file, "REGEX", regex, 1))
			_, _, problems := compile.Full(view)
			if slices.ContainsFunc(problems, func(p resource.Problem) bool { return strings.Contains(p.Message, "would reject") }) != rejected {
				t.Errorf("%.40s in %.20s: problems %.200v, want rejected %t", regex, file, problems, rejected)
			}
		}
	}
}
