package plugin

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
)

func TestHeaderWrites_CoverTheCatalog(t *testing.T) {
	for _, row := range catalog.Plugins() {
		if _, known := headerWritesOf(row.Name, Config{}); known != row.Present() {
			t.Errorf("%s: headerWritesOf must have a case for exactly the plugins that muster has", row.Name)
		}
	}
}

// filledValue returns a value that fills every supported field of a schema, with the path of each text as the text.
func filledValue(s *Schema, path string) any {
	switch s.Type {
	case "object":
		fields := map[string]any{}
		for name, field := range s.Properties {
			if field.Unsupported == "" && field.Ignored == "" && !field.Unused {
				fields[name] = filledValue(field, strings.TrimPrefix(path+"."+name, "."))
			}
		}
		if s.Values != nil {
			fields[path] = "value"
		}
		return fields
	case "array":
		if s.Items == nil {
			return []any{}
		}
		return []any{filledValue(s.Items, path)}
	case "boolean":
		return true
	}
	return path
}

// A new field that names headers must either be in the table, or be listed here as one that writes none.
func TestHeaderWrites_CoverTheFieldsThatNameHeaders(t *testing.T) {
	onlyRead := strings.Fields(`auth-request.headers cors.allow_headers cors.expose_headers forward-auth.request_headers hmac-auth.signed_headers
		openid-connect.introspection_addon_headers opentelemetry.additional_header_prefix_attributes opentelemetry.collector.request_headers
		http-logger.headers elasticsearch-logger.headers loki-logger.headers otlp-logger.headers`)
	for _, p := range All() {
		for where, schema := range p.Schemas {
			fields, _ := filledValue(schema, "").(map[string]any) // none where the plugin is not supported
			config, err := structpb.NewStruct(fields)
			if err != nil {
				t.Fatal(err)
			}
			c := Configured{Name: p.Name, Where: where, Config: config}
			writes := func(name string) bool {
				return slices.ContainsFunc(c.HeaderWrites(), func(w HeaderWrite) bool { return catalog.SameHeader(w.Name, name) })
			}
			for _, path := range headerFields(schema, "") {
				if !writes(path) && !slices.Contains(onlyRead, p.Name+"."+path) {
					t.Errorf("%s on a %s: HeaderWrites ignores %s", p.Name, where, path)
				}
			}
			for _, variable := range c.Sets() {
				if name, isHeader := strings.CutPrefix(variable, "http_"); isHeader && p.Sets != nil && !writes(name) {
					t.Errorf("%s on a %s: HeaderWrites lacks %s, which Sets has", p.Name, where, name)
				}
			}
		}
	}
}

// headerFields returns the paths of the fields that hold the names of headers.
func headerFields(s *Schema, path string) (paths []string) {
	for s.Items != nil {
		s = s.Items
	}
	holdsNames := s.Values != nil || (s.Type == "string" && !s.Secret)
	if holdsNames && strings.Contains(path, "header") {
		paths = append(paths, path)
	}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		paths = append(paths, headerFields(s.Properties[name], strings.TrimPrefix(path+"."+name, "."))...)
	}
	return paths
}
