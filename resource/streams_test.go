package resource_test

import (
	"maps"
	"testing"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestAServiceWithoutTypeHasStreamRoutesAlsoAfterADump(t *testing.T) {
	for name, text := range map[string]string{
		"nested":        `services: [{id: s, upstream: {nodes: []}, stream_routes: [{name: db, server_port: 5}]}]`,
		"by id":         `{upstreams: [{id: u, nodes: []}], services: [{id: s, upstream_id: u}], stream_routes: [{id: db, server_port: 5, service_id: s}]}`,
		"beside routes": `{services: [{id: s, upstream: {scheme: http, nodes: []}, routes: [{name: web, uris: [/a]}]}], stream_routes: [{name: db, server_port: 5, service_id: s}]}`,
	} {
		t.Run(name, func(t *testing.T) {
			file, problems := resource.DecodeFile("f.yaml", []byte(text))
			if problems = append(append(problems, resource.Validator{}.File(file)...), mismatches(file)...); len(problems) > 0 {
				t.Fatal(problems)
			}
			dump, err := resource.EncodeFile(file.Resources)
			if err != nil {
				t.Fatal(err)
			}
			if !maps.EqualFunc(decodeGroup(t, text), decodeGroup(t, string(dump)), func(a, b *musterv1.Resource) bool { return proto.Equal(a, b) }) {
				t.Errorf("the dump differs:\n%s", dump)
			}
		})
	}
}
