package cli

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/promote"
	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

func groupOfText(t *testing.T, text string) ([]*musterv1.Resource, promote.Objects) {
	t.Helper()
	file, problems := resource.DecodeFile("group.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	group, _ := promote.OfOwner(file.Resources, "")
	return file.Resources, group
}

// randomRoutes returns a group whose routes often tie, with hosts from a list.
func randomRoutes(random *rand.Rand, hosts []string) string {
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	var b strings.Builder
	b.WriteString("upstreams: [{id: u, nodes: {'a:80': 1}}, {id: v, nodes: {'b:80': 1}}]\nplugin_configs: [{id: c, plugins: {basic-auth: {}}}]\n")
	b.WriteString(pick("", "", "global_rules: {key-auth: {}}\n") + "services:\n")
	for i := range 3 {
		fmt.Fprintf(&b, "- {id: s%d, upstream_id: u, hosts: [%s], %s}\n", i, pick(hosts...), pick("", "", "path_prefix: /a", "plugins: {key-auth: {}}"))
	}
	b.WriteString("routes:\n")
	for i := range 4 + random.IntN(12) {
		uri := func() string {
			return pick("/*", "/a", "/a/*", "/a/b", "/b", "/%62", "/a/:x", "/a/:y", "/a/:x/c", "/a/*/odd")
		}
		fmt.Fprintf(&b, "- {id: r%d, uris: [%q%s], hosts: [%s], %s%s%s}\n", i, uri(), pick("", fmt.Sprintf(", %q", uri())), pick("", pick(hosts...)),
			pick("upstream_id: u, ", "service_id: s0, ", "service_id: s1, ", "service_id: s2, "),
			pick("", "", "priority: 1, ", "methods: [GET], ", "methods: [POST], ", "vars: [[arg_a, ==, b]], ", "status: 0, "),
			pick("", "plugins: {key-auth: {}}", "plugin_config_id: c", "plugins: {unknown: {}}", "plugins: {traffic-split: {rules: [{weighted_upstreams: [{upstream_id: v}]}]}}"))
	}
	return b.String()
}

func TestTiesOf_EqualsACompilationOfTheWholeGroup(t *testing.T) {
	for shape, hosts := range map[string][]string{
		"no host":   {""},
		"one host":  {"a.test"},
		"wildcards": {`"*.test"`, `"*.a.test"`, `"*"`},
		"mixed":     {"", "a.test", "A.test.", "a.test, b.test", `"*.test"`, `"a*b.test"`},
	} {
		t.Run(shape, func(t *testing.T) {
			random, ties := rand.New(rand.NewPCG(testseed.Value(), 0)), 0
			for range 60 {
				text := randomRoutes(random, hosts)
				all, group := groupOfText(t, text)
				oneIn := 1 + random.IntN(6)
				written := slices.DeleteFunc(slices.Clone(all), func(*musterv1.Resource) bool { return random.IntN(oneIn) > 0 })
				want, wantErr := compiledTies(written, all)
				got, err := tiesOf(written, group)
				if err != nil || wantErr != nil || !slices.Equal(got, want) {
					t.Fatalf("got (%v)\n%v\nwant (%v)\n%v\nfor %v of\n%s", err, got, wantErr, want, each(written, resource.KeyOf), text)
				}
				ties += len(want)
			}
			if ties == 0 {
				t.Error("no group has a tie")
			}
		})
	}
}

func TestTiesOf_CompilesOnlyRoutesThatTie(t *testing.T) {
	for _, host := range []string{"", "shared.test", `"*.test"`, "s#.test"} {
		text := "services:\n" + numbered(50, "- {id: s#, hosts: ["+host+"], upstream: {nodes: {'a:80': 1}}, "+
			"routes: [{id: get#, uri: /p#, methods: [GET]}, {id: put#, uri: /p#, methods: [PUT]}]}", "\n")
		all, group := groupOfText(t, text+"\nroutes: [{id: again, service_id: s7, uri: /p7, methods: [GET]}]")
		written := map[resource.Key]bool{}
		for _, r := range all {
			written[resource.KeyOf(r)] = true
		}
		tied := compile.TiedRoutes(group, written)
		if compiled := withRoutes(group, tied); len(compiled) != 4 {
			t.Errorf("with the host %q: %d objects for %v, want s7 and its three routes", host, len(compiled), slices.Collect(maps.Keys(tied)))
		}
	}
}
