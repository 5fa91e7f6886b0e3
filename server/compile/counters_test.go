package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestNext_WarnsOfSeparateCounters(t *testing.T) {
	limit := func(id string) string {
		return `routes: [{id: ` + id + `, uri: /` + id + `, plugins: {limit-count: {count: 1000, time_window: 1}}, upstream: {nodes: {"10.0.0.1:80": 1}}}]`
	}
	const ssl = "ssls: [{id: a, snis: [a.test]}]"
	for name, steps := range map[string][]struct{ file, want string }{
		"limit first": {
			{limit("r"), ""},
			{ssl, "HTTP and HTTPS"},
			{"ssls: [{id: b, snis: [b.test]}]", ""},
			{"ssls: [{id: c, snis: [c.test], client: {ca: x}}]", "each of 2 sets"},
		},
		"certificate first": {{ssl, ""}, {limit("r"), "HTTP and HTTPS"}, {limit("s"), ""}},
	} {
		s, c := storeOfLevel(t, 4), compile.Empty()
		for i, step := range steps {
			file, _ := resource.DecodeFile("case.yaml", []byte(step.file))
			c, _, _ = c.Next(s.commit(file.Resources))
			got := c.Warnings()
			if step.want == "" && len(got) > 0 || step.want != "" && (len(got) != 1 || !strings.Contains(got[0].Message, step.want)) {
				t.Errorf("%s, step %d: got %v, want %q", name, i, got, step.want)
			}
		}
	}
}
