package cli

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/cmd/muster/internal/apply"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

func eachString(v *structpb.Value, visit func(*string)) {
	if text, ok := v.GetKind().(*structpb.Value_StringValue); ok {
		visit(&text.StringValue)
	}
	for _, field := range v.GetStructValue().GetFields() {
		eachString(field, visit)
	}
	for _, item := range v.GetListValue().GetValues() {
		eachString(item, visit)
	}
}

func TestLint_AcceptsAReferenceInAnyStringOfAPlugin(t *testing.T) {
	reader := apply.Reader{Validator: resource.Validator{Plugins: plugin.Set()}, Compile: compilerFor(noObject, 0)}
	examples := []string{`routes:
- {id: a, uri: /a, plugins: {redirect: {regex_uri: ["^/(.*)", /b/$1]}}}
- {id: c, uri: /c, upstream: {nodes: []}, plugins: {request-validation: {body_schema: {type: object}}}}
- id: b
  uri: /b
  upstream: {nodes: []}
  plugins:
    openid-connect: {discovery: "https://id.test/realms/r", bearer_only: true, introspect: true, client_id: a, client_secret: b}
`}
	for _, p := range plugin.All() {
		examples = append(examples, p.Example)
	}
	for _, example := range examples {
		file, problems := resource.DecodeFile("example.yaml", []byte(example))
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		for _, r := range file.Resources {
			for _, plugins := range []map[string]*structpb.Struct{
				r.GetRoute().GetPlugins(), r.GetService().GetPlugins(), r.GetGlobalRule().GetPlugins(), r.GetConsumer().GetPlugins(), r.GetCredential().GetPlugins(),
			} {
				for name, config := range plugins {
					eachString(structpb.NewStructValue(config), func(text *string) {
						value := *text
						*text = "$env://VALUE"
						data, err := resource.EncodeFile(file.Resources)
						*text = value
						if err != nil {
							t.Fatal(err)
						}
						isCode := slices.ContainsFunc(resource.Sources(r), func(s resource.Source) bool { return s.Text == value }) // it is never secret
						if problems, err := reader.Lint("example.yaml", data); len(problems) > 0 != isCode || err != nil {
							t.Errorf("%s with a reference for %q: %v, %v", name, value, problems, err)
						}
					})
				}
			}
		}
	}
}
