package schema

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile/plugin"
)

func custom(id, schema string) *musterv1.CustomPlugin {
	return &musterv1.CustomPlugin{Id: id, Source: "return {}", Module: &musterv1.LuaModule{Phases: []string{"access"}, Schema: schema}}
}

// withPlugins returns the schema of a group with some custom plugins, and checks that the server's stays as it is.
func withPlugins(t *testing.T, plugins ...*musterv1.CustomPlugin) *musterv1.GetSchemaResponse {
	t.Helper()
	g, err := state.New().PreviewGroup(&musterv1.Group{Id: "g", Level: state.GroupLevel})
	if err != nil {
		t.Fatal(err)
	}
	cmd := &musterv1.CommitCommand{}
	for _, p := range plugins {
		cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_CustomPlugin{CustomPlugin: p}}}})
	}
	after, err := state.Preview(g, cmd, "", nil)
	if err != nil {
		t.Fatal(err)
	}
	base := describe(plugin.Set())
	before := proto.CloneOf(base)
	s := WithCustom(base, after.Group.View())
	if !proto.Equal(base, before) {
		t.Error("the server's schema has changed")
	}
	return s
}

func TestWithCustom_OffersPluginsWithTheirFields(t *testing.T) {
	tenant := custom("tenant", `{"required": ["mode", "limit"], "definitions": {"a/b": {"properties": {"host": {"type": "string"}}}}, "properties": {
		"mode": {"type": "string", "enum": ["strict", "lax", {}]}, "limit": {"type": "integer", "minimum": 1}, "never": false, "anything": true,
		"methods": {"type": "array", "items": {"enum": ["GET"]}}, "peers": {"type": "array", "items": {"$ref": "#/definitions/a~1b"}},
		"self": {"$ref": "#"}, "remote": {"$ref": "http://example.com/s"}, "odd": {"type": 1, "properties": [], "enum": "x", "description": {}}}}`)
	tenant.Env, tenant.Source = map[string]string{"SCOPE": "a-secret"}, "-- a-secret"
	library, body := custom("library", ""), custom("body", "")
	library.Module.Phases, body.Module.ReadsBody = nil, true
	s := withPlugins(t, tenant, library, body)
	for path, want := range map[string]bool{
		`routes.plugins.tenant.mode="lax"`:      true,
		`routes.plugins.tenant.mode={}`:         false,
		`services.plugins.tenant.methods="GET"`: true,
		`plugin_configs.plugins.tenant.limit`:   true,
		`global_rules.tenant.peers.host`:        true,
		`routes.plugins.tenant.anything`:        true,
		`routes.plugins.tenant.odd`:             true,
		`routes.plugins.tenant.remote`:          true,
		`routes.plugins.tenant.self`:            true,
		`routes.plugins.tenant.self.self`:       false,
		`routes.plugins.tenant.never`:           false,
		`routes.plugins.body._meta.priority`:    true,
		`global_rules.body`:                     false,
		`consumers.plugins.tenant`:              false,
		`routes.plugins.library`:                false,
		`routes.plugins.cors`:                   true,
	} {
		if offers(s, path) != want {
			t.Errorf("%s: offered is not %t", path, want)
		}
	}
	for _, o := range s.GetObjects() {
		if f := fieldNamed(o, "tenant"); o.GetPluginsOf() == "route" && f.GetExample() != `{"limit":1,"mode":"strict"}` {
			t.Errorf("the example is %s", f.GetExample())
		}
	}
	if strings.Contains(s.String(), "a-secret") {
		t.Error("the schema has the env or the source")
	}
}

func TestWithCustom_IsBounded(t *testing.T) {
	// Each level refers to the next one 20 times, so the whole tree has 20^20 fields.
	var levels []string
	for n := range 20 {
		var fields []string
		for i := range 20 {
			fields = append(fields, fmt.Sprintf(`"f%d": {"$ref": "#/definitions/%d"}`, i, n+1))
		}
		levels = append(levels, fmt.Sprintf(`"%d": {"description": %q, "properties": {%s}}`, n, strings.Repeat("é", 300), strings.Join(fields, ",")))
	}
	for name, schema := range map[string]string{
		"a huge tree": `{"$ref": "#/definitions/0", "definitions": {` + strings.Join(levels, ",") + `}}`,
		"a loop":      `{"properties": {"f19": {"$ref": "#/properties/f19"}}}`,
	} {
		var plugins []*musterv1.CustomPlugin
		for i := range maxCustom + 5 {
			plugins = append(plugins, custom(fmt.Sprintf("p%04d", i), schema))
			plugins[i].Desc = strings.Repeat("€", 1000)
		}
		s := withPlugins(t, plugins...)
		if encoded, err := proto.Marshal(s); err != nil || len(encoded) > 3<<20 || s.GetOmittedPlugins() != 5 {
			t.Errorf("%s: %d bytes without %d plugins, %v", name, len(encoded), s.GetOmittedPlugins(), err)
		}
		if !offers(s, "routes.plugins.p0000.f19") || !offers(s, "routes.plugins.p0999") {
			t.Errorf("%s: a plugin or a field of the top level is missing", name)
		}
		for _, p := range s.GetPlugins() {
			if p.GetName() == "p0999" && p.GetFieldsOmitted() == offers(s, "routes.plugins.p0999.f19") {
				t.Errorf("%s: fields_omitted is %t", name, p.GetFieldsOmitted())
			}
		}
	}
}
