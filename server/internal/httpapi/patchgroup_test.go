package httpapi

import (
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/protodoc"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestFixedGroupFields_AreThoseThatAreReadOnlyOrSetAtCreation(t *testing.T) {
	d := describer{comments: protodoc.Comments("group.proto"), schemas: object{}}
	d.message((&musterv1.Group{}).ProtoReflect().Descriptor())
	properties := d.schemas["Group"].(object)["properties"].(object)
	maps.DeleteFunc(properties, func(_ string, schema any) bool { return schema.(object)["readOnly"] == nil })
	want := append(slices.Collect(maps.Keys(properties)), "type", "control_plane_key_prefix", "template")
	if got := slices.Sorted(slices.Values(fixedGroupFields)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestCheckFixed_AcceptsOnlyWhatAReadCanHaveReturned(t *testing.T) {
	group := func(fields string) *musterv1.Group {
		g := &musterv1.Group{}
		if err := protojson.Unmarshal([]byte("{"+fields+"}"), g); err != nil {
			t.Fatal(err)
		}
		return g
	}
	const created = `"created_at": "2026-01-31T12:00:00.123456789Z"`
	now := group(created + `, "updated_at": "2026-02-01T00:00:00Z", "revision": 5, "epoch": 1, "resources": 3, "data_planes": 2`)
	for _, c := range []struct {
		field, sent string
		ok          bool
	}{
		{"created_at", created, true},
		{"created_at", `"created_at": "2026-01-31T12:00:00.123456+00:00"`, true},
		{"created_at", `"created_at": "2026-01-31T12:00:00.123Z"`, true},
		{"created_at", `"created_at": "2026-01-31T12:00:00.124Z"`, false},
		{"updated_at", `"updated_at": "2026-01-31T13:00:00Z"`, true},
		{"updated_at", `"updated_at": "2026-02-02T00:00:00Z"`, false},
		{"epoch", `"epoch": 2`, false},
		{"resources", created + `, "revision": 4, "resources": 7`, true},
		{"resources", created + `, "revision": 5, "resources": 7`, false},
		{"resources", `"resources": 7`, false},
		{"data_planes", created + `, "data_planes": 1`, true},
		{"data_planes", `"data_planes": 1`, false},
		{"key_shards", `"key_shards": true`, false},
	} {
		if err := checkFixed([]string{c.field}, group(c.sent), now); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.sent, err)
		}
	}
}
