package reduced

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestEqual_IgnoresOnlyDetails(t *testing.T) {
	const derived = `"id": "0123456789abcdef0123456789abcdef01234567"`
	for _, c := range []struct {
		name, a, b string
		want       bool
	}{
		{"nodes", `{"upstream": {"nodes": [{"host": "a"}]}}`, `{"upstream": {}}`, true},
		{"labels and times", `{"service": {"labels": {"a": "b"}, "createTime": 1, "updateTime": 2}}`, `{"service": {}}`, true},
		{"details of a named upstream", `{"service": {"upstreams": [{"labels": {"a": "b"}, "nodes": [{"host": "a"}]}]}}`, `{"service": {"upstreams": [{}]}}`, true},
		{"a label of a plugin config", `{"pluginConfig": {"labels": {"a": "b"}}}`, `{"pluginConfig": {}}`, true},
		{"the owner", `{"pluginConfig": {"labels": {"` + owner.Label + `": "b"}}}`, `{"pluginConfig": {}}`, false},
		{"a name that was the id", `{"service": {"id": "a", "name": "a"}}`, `{"service": {"id": "a"}}`, false},
		{"a plugin", `{"service": {"plugins": {"cors": {}}}}`, `{"service": {}}`, false},
		{"a field of the service's upstream", `{"service": {"upstream": {"retries": 0}}}`, `{"service": {"upstream": {}}}`, false},
		{"an upstream more", `{"service": {"upstream": {}}}`, `{"service": {}}`, false},
		{"an upstream at another place", `{"service": {"upstream": {}}}`, `{"service": {"upstreams": [{}]}}`, false},
		{"the node that names a service", `{"service": {` + derived + `, "upstream": {"nodes": [{"host": "a"}]}}}`, `{"service": {` + derived + `, "upstream": {"nodes": [{"host": "b"}]}}}`, false},
		{"two kinds", `{"service": {}}`, `{"upstream": {}}`, false},
		{"routes", `{"route": {}}`, `{"route": {}}`, false},
	} {
		a, b := &musterv1.Resource{}, &musterv1.Resource{}
		if protojson.Unmarshal([]byte(c.a), a) != nil || protojson.Unmarshal([]byte(c.b), b) != nil {
			t.Fatalf("%s: invalid JSON", c.name)
		}
		before := proto.CloneOf(a)
		if Equal(a, b) != c.want || Equal(b, a) != c.want || Equal(a, nil) || Equal(nil, a) {
			t.Errorf("%s: want %t", c.name, c.want)
		}
		if !proto.Equal(a, before) {
			t.Errorf("%s: the object was modified", c.name)
		}
	}
}

func TestObject_KeepsEveryFieldButTheDetails(t *testing.T) {
	details := []protoreflect.Name{"labels", "create_time", "update_time", "nodes", "upstream", "upstreams"}
	scalars := map[protoreflect.Kind]any{protoreflect.StringKind: "a", protoreflect.BoolKind: true, protoreflect.Int32Kind: int32(1), protoreflect.DoubleKind: 1.0}
	for _, name := range []protoreflect.Name{"service", "upstream", "plugin_config"} {
		r := &musterv1.Resource{}
		m := r.ProtoReflect().Mutable(r.ProtoReflect().Descriptor().Fields().ByName(name)).Message()
		for i := range m.Descriptor().Fields().Len() {
			switch f := m.Descriptor().Fields().Get(i); {
			case slices.Contains(details, f.Name()):
			case f.IsMap():
				m.Mutable(f).Map().Set(protoreflect.ValueOfString("a").MapKey(), m.Mutable(f).Map().NewValue())
			case f.IsList():
				m.Mutable(f).List().Append(m.Mutable(f).List().NewElement())
			case f.Message() != nil:
				m.Mutable(f)
			default:
				m.Set(f, protoreflect.ValueOf(scalars[f.Kind()]))
			}
		}
		if got := Object(r); !proto.Equal(got, r) {
			t.Errorf("a field is lost:\ngot  %v\nwant %v", got, r)
		}
	}
}
