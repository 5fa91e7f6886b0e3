package compile_test

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// Servers of level 2 would close these routes, and its gateways refuse some of them.
func TestVariables_NewUsesNeedLevel4(t *testing.T) {
	for fields, path := range map[string]string{
		`vars: [[OR, [arg_a, ==, "1"], [arg_b, ==, "1"]]]`:                                  "vars[0]",
		`vars: [[AND, [arg_a, ">", 1]]]`:                                                    "vars[0][1]",
		`vars: [[remote_addr, ==, 192.0.2.1]]`:                                              "vars[0]",
		`vars: [[args, ==, a]]`:                                                             "vars[0]",
		`plugins: {key-auth: {_meta: {filter: [[remote_addr, "!", ipmatch, 10.0.0.0/8]]}}}`: "plugins.key-auth._meta.filter[0]",
		`plugins: {limit-count: {count: 1, time_window: 1, key: arg_a}}`:                    "plugins.limit-count.key",
		`plugins: {proxy-rewrite: {headers: {a: $cookie_a}}}`:                               "plugins.proxy-rewrite.headers.a",
		`plugins: {proxy-rewrite: {uri: /a$uri}}`:                                           "plugins.proxy-rewrite.uri",
		`plugins: {response-rewrite: {body: a, vars: [[status, ==, 200]]}}`:                 "plugins.response-rewrite.vars",
		`upstream: {nodes: [], type: chash, key: args}`:                                     "upstream.key",
	} {
		file, problems := resource.DecodeFile("case.yaml", []byte(route(fields)))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		s := newStore(t)
		view, changes := s.commit(file.Resources)
		if _, _, problems = compile.Empty().Next(view, changes); len(problems) != 1 || problems[0].Path != path || !strings.Contains(problems[0].Message, "level 4") {
			t.Errorf("%s at level 2: %v, want a problem at %s", fields, problems, path)
		}
		s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Level: 4}}})
		view, _ = s.commit(file.Resources)
		if _, _, problems = compile.Full(view); len(problems) > 0 {
			t.Errorf("%s at level 4: %v", fields, problems)
		}
	}
}
