package server

import (
	"fmt"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestConsole_ExamplesOfPluginsCanBePublished(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	n.group("g")
	schema, err := n.srv.admin.GetSchema(t.Context(), &musterv1.GetSchemaRequest{Group: "g"})
	if err != nil || len(schema.GetPlugins()) == 0 {
		t.Fatal(schema, err)
	}
	const upstream = "{type: chash, hash_on: cookie, key: route, nodes: [{host: 10.0.0.1, port: 80}]}" // as affinity-cookie needs it
	for _, o := range schema.GetObjects() {
		if o.GetPluginsOf() != "route" {
			continue
		}
		for _, f := range o.GetFields() {
			text := fmt.Sprintf("routes: [{id: a, uri: /a/*, upstream: %s, plugins: {%s: %s}}]", upstream, f.GetName(), f.GetExample())
			checked, err := n.srv.admin.CheckText(t.Context(), &musterv1.CheckTextRequest{Group: "g", Text: text})
			if err == nil {
				_, err = n.admin.Commit(n.ctx(), &musterv1.CommitRequest{Group: "g", Changes: checked.GetChanges(), DryRun: true})
			}
			if err != nil || len(checked.GetChanges()) != 1 {
				t.Errorf("%s: %v %v", text, checked.GetProblems(), err)
			}
		}
	}
}
