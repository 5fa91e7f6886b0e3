package compile_test

import (
	"regexp"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestFull_ClosesRoutesThatDataPlanesWouldReject(t *testing.T) {
	huge := strings.Repeat(`\pL{1000}`, 3)
	for field, closed := range map[string]bool{
		`vars: [[uri, "~~", '^/r/.{1,512}$']]`:                                   false,
		`vars: [[uri, "~~", '^/r/[^/]{1,1000}$'], [arg_a, "~~", '^.{1,1000}$']]`: false,
		`plugins: {uri-blocker: {block_rules: ['a.{1000}']}}`:                    false,
		`vars: [[http_a, "~~", '` + strings.Repeat(`.{1000}`, 50) + `']]`:        true,
		`plugins: {ua-restriction: {denylist: ['` + huge + `']}}`:                true,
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
				takesAll = takesAll || route.GetDirectResponse().GetStatus() == 503 && len(route.GetMatch().GetHeaders()) == 0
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
