package apisixapi

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"pgregory.net/rapid"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// everyMark returns each notation for each field of a message and of those in it.
func everyMark(m protoreflect.MessageDescriptor, prefix string) (marks []string) {
	for i := range m.Fields().Len() {
		fd := m.Fields().Get(i)
		for _, n := range notations {
			marks = append(marks, prefix+string(fd.Name())+":"+n.name)
		}
		if fd.Message() != nil && len(prefix) < 30 {
			marks = append(marks, everyMark(fd.Message(), prefix+string(fd.Name())+".")...)
		}
	}
	return marks
}

// Any editor can store any form by gRPC.
func TestApplyForm_NeverChangesTheMeaning(t *testing.T) {
	objects := map[string]musterv1.Kind{
		`{"id": "1", "uris": ["/*"], "hosts": ["a.example"], "remote_addrs": ["192.0.2.1", "192.0.2.2"], "service_id": "007", "plugins": {"cors": {}}}`: musterv1.Kind_KIND_ROUTE,
		`{"uris": ["/a"], "timeout": {}, "upstream": {"scheme": "tcp", "nodes": [{"host": "::1", "weight": 0}], "checks": {"active": {}}}}`:             musterv1.Kind_KIND_ROUTE,
		`{"type": "stream", "upstream": {"service_name": "a", "discovery_type": "dns", "discovery_args": {}}}`:                                          musterv1.Kind_KIND_SERVICE,
		`{"sni": "a.example", "upstream": {"scheme": "tls", "nodes": []}}`:                                                                              musterv1.Kind_KIND_STREAM_ROUTE,
		`{"upstream": {"nodes": [{"host": "a", "port": 1, "weight": 1}, {"host": "a", "port": 1, "weight": 2}]}}`:                                       musterv1.Kind_KIND_STREAM_ROUTE,
		`{"nodes": [{"host": "a", "port": 1, "weight": 1, "priority": 1}], "tls": {"client_cert_id": "1"}}`:                                             musterv1.Kind_KIND_UPSTREAM,
		`{"nodes": [{"host": "a", "port": 1}]}`: musterv1.Kind_KIND_UPSTREAM,
		`{"snis": ["a.example"], "client": {}}`: musterv1.Kind_KIND_SSL,
		`{"id": "1", "metadata": {}}`:           musterv1.Kind_KIND_PLUGIN_METADATA,
	}
	for _, text := range slices.Sorted(maps.Keys(objects)) {
		kind := objects[text]
		want, problems := decodeObject(kind, []byte(text))
		if len(problems) > 0 {
			t.Fatalf("%s: %v", text, problems)
		}
		marks := append(everyMark(kindField(kind).Message(), ""), "", ":", "id.x:empty", "uris:unknown")
		check := func(t rapid.TB, form string) {
			fields, err := (&call{exact: true}).encode(want, form)
			data, _ := json.Marshal(fields)
			got, problems := decodeObject(kind, data)
			if got.GetService() != nil && fields["type"] == nil { // writes keep or infer it
				got.GetService().Type = want.GetService().GetType()
			}
			if err != nil || len(problems) > 0 || !proto.Equal(got, want) {
				t.Fatalf("%s became %s: %v, %v", text, data, err, problems)
			}
		}
		check(t, strings.Join(marks, " "))
		slices.Reverse(marks)
		check(t, strings.Join(marks, " "))
		rapid.Check(t, func(t *rapid.T) {
			check(t, strings.Join(rapid.SliceOfN(rapid.SampledFrom(marks), 20, 60).Draw(t, "marks"), " "))
		})
	}
}

func TestFormOf_TheLongestFitsTheStore(t *testing.T) {
	var empty func(m protoreflect.MessageDescriptor) object
	empty = func(m protoreflect.MessageDescriptor) object {
		out := object{}
		for i := range m.Fields().Len() {
			if fd := m.Fields().Get(i); fd.Message() != nil && !fd.IsList() && !fd.IsMap() && fd.Message().ParentFile() == m.ParentFile() {
				out[string(fd.Name())] = empty(fd.Message())
			} else if fd.IsList() || fd.IsMap() || fd.Kind() == protoreflect.StringKind {
				out[string(fd.Name())] = ""
			}
		}
		return out
	}
	for _, kind := range kinds() {
		if form := formOf(kind, empty(kindField(kind).Message())); len(form) > state.MaxForm*3/4 {
			t.Errorf("the form of %s has %d bytes: %s", kind, len(form), form)
		}
	}
}
