package promote

import (
	"fmt"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// loadedObjects returns the objects of a file, in which the plugin own requires lib.
func loadedObjects(t *testing.T, text string) Objects {
	t.Helper()
	file, problems := resource.DecodeFile("f.yaml", []byte(text))
	if len(problems) > 0 {
		t.Fatal(problems)
	}
	objects := Objects{}
	for _, r := range file.Resources {
		if p := r.GetCustomPlugin(); p.GetId() == "own" {
			p.Module = &musterv1.LuaModule{Requires: []string{"lib"}}
		}
		objects[resource.KeyOf(r)] = r
	}
	return objects
}

func TestPlan_CopiesCodeUnchangedAndWarnsOfItsAddresses(t *testing.T) {
	const code = `return function() return ngx.redirect("https://staging.example.com/a") end`
	const route = "routes: [{id: r, uri: /, host: %s.example.com, plugins: {serverless-pre-function: {functions: [%q]}}}]"
	p := Request{Environment: plugin.EnvironmentOf, Source: loadedObjects(t, fmt.Sprintf(route, "staging", code)), Target: loadedObjects(t, fmt.Sprintf(route, "www", "old"))}.Plan()
	if got := resource.Sources(p.Puts[0])[0].Text; got != code {
		t.Errorf("the code is %s", got)
	}
	if len(p.Problems) != 1 || !p.Problems[0].Warning || !strings.Contains(p.Problems.Error(), "is copied with https://staging.example.com/a") {
		t.Errorf("the problems are %v", p.Problems)
	}
}

func TestPlan_KeepsTheLibrariesOfAPluginInUse(t *testing.T) {
	p := Request{
		Environment: plugin.EnvironmentOf,
		Source:      loadedObjects(t, "routes: [{id: r, uri: /r}]"),
		Target: loadedObjects(t, `custom_plugins: [{name: own, source: a}, {name: lib, source: b}, {name: unused, source: c}]
routes: [{id: r, uri: /r, plugins: {own: {}, unused: {}}}, {id: other, uri: /other, plugins: {own: {}}}]`),
		Named: []resource.Key{{Kind: musterv1.Kind_KIND_ROUTE, ID: "r"}}, Delete: true,
	}.Plan()
	if got := fmt.Sprint(p.Deletions); got != "[custom_plugin/unused]" {
		t.Errorf("it deletes %s", got)
	}
}
