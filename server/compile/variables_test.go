package compile_test

import (
	"testing"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func TestVariables_CompileAtTheirPlaces(t *testing.T) {
	for _, fields := range []string{
		`vars: [[OR, [arg_a, ==, "1"], [arg_b, ==, "1"]]]`,
		`vars: [[AND, [arg_a, ">", 1]]]`,
		`vars: [[remote_addr, ==, 192.0.2.1]]`,
		`vars: [[args, ==, a]]`,
		`plugins: {key-auth: {_meta: {filter: [[remote_addr, "!", ipmatch, 10.0.0.0/8]]}}}`,
		`plugins: {limit-count: {count: 1, time_window: 1, key: arg_a}}`,
		`plugins: {proxy-rewrite: {headers: {a: $cookie_a}}}`,
		`plugins: {proxy-rewrite: {uri: /a$uri}}`,
		`plugins: {response-rewrite: {body: a, vars: [[status, ==, 200]]}}`,
		`upstream: {nodes: [], type: chash, key: args}`,
	} {
		file, problems := resource.DecodeFile("case.yaml", []byte(route(fields)))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		view, _ := newStore(t).commit(file.Resources)
		if _, _, problems = compile.Full(view); len(problems) > 0 {
			t.Errorf("%s: %v", fields, problems)
		}
	}
}
