package compile_test

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestNext_NamesRoutesWhoseLimitAConsumerFirstReplaces(t *testing.T) {
	route := func(id, auth string) string {
		return `routes: [{id: ` + id + `, uri: /` + id + `, plugins: {` + auth + `limit-count: {count: 3, time_window: 60}}, upstream: {nodes: {"10.0.0.1:80": 1}}}]`
	}
	consumer := func(name string) string {
		return `consumers: [{username: ` + name + `, plugins: {limit-count: {count: 1000, time_window: 60}}}]`
	}
	const auth = "key-auth: {}, "
	s, c := newStore(t), compile.Empty()
	for i, step := range []struct{ file, want string }{
		{route("export", auth), ""},
		{route("open", ""), ""},
		{consumer("ann"), "replaces the limit-count of route/export,"},
		{consumer("bob"), ""},
		{route("import", auth), "replaces the limit-count of route/import,"},
		{route("import", "basic-auth: {}, "), ""},
		{`global_rules: [{id: g, plugins: {jwt-auth: {}}}]`, "replaces the limit-count of route/open,"},
	} {
		file, _ := resource.DecodeFile("case.yaml", []byte(step.file))
		c, _, _ = c.Next(s.commit(file.Resources))
		var got []string
		for _, w := range c.Warnings() {
			if strings.HasPrefix(w.Message, "replaces") {
				got = append(got, w.Message)
			}
		}
		if (step.want == "") != (got == nil) || len(got) > 1 || !strings.HasPrefix(strings.Join(got, ""), step.want) {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}
