package release_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const additions = `# a comment
Route wide_priority
Route vars=[a-z=]+
Route methods=GET|POST
Timeout total
ResourceKey kind=0|1|2
page@route
cors@service headers.*.mode=old
cors@service max_age
logger@plugin_metadata format
_meta priority
`

func TestAdditions_In(t *testing.T) {
	added := release.ParseAdditions(additions)
	for _, c := range []struct{ change, path, field string }{
		{`"put": {"route": {"id": "r", "methods": ["GET"], "vars": [["a", "==", "b"]], "plugins": {"cors": {"max_age": 1}}}}`, "", ""},
		{`"put": {"route": {"wide_priority": 1}}`, "put.route.wide_priority", "put.route.wide_priority"},
		{`"put": {"service": {"upstreams": [{}, {"timeout": {"total": 1}}]}}`, "put.service.upstreams[1].timeout.total", "put.service.upstreams[1].timeout.total"},
		{`"put": {"route": {"vars": [["a", "~~", "b"]]}}`, "put.route.vars", ""},
		{`"put": {"route": {"methods": ["GET", "QUERY"]}}`, "put.route.methods", ""},
		{`"put": {"route": {"plugins": {"page": {}}}}`, "put.route.plugins.page", ""},
		{`"put": {"service": {"plugins": {"page": {}, "cors": {"unknown": 1, "headers": [{"a": {"mode": "old"}}]}}}}`, "", ""},
		{`"put": {"service": {"plugins": {"cors": {"headers": [{"a": {"mode": "new"}}]}}}}`, "put.service.plugins.cors.headers.*.mode", ""},
		{`"put": {"service": {"plugins": {"cors": {"max_age": null}, "z": {"_meta": {"priority": 1}}}}}`, "put.service.plugins.cors.max_age", ""},
		{`"put": {"consumer": {"plugins": {"z": {"_meta": {"priority": 1}}}}}`, "put.consumer.plugins.z._meta.priority", ""},
		{`"put": {"plugin_metadata": {"id": "logger", "metadata": {"format": {}}}}`, "put.plugin_metadata.metadata.format", ""},
		{`"delete": {"kind": 2}`, "", ""},
		{`"delete": {"kind": 3}`, "delete.kind", ""},
	} {
		cmd := &musterv1.Command{}
		if err := protojson.Unmarshal([]byte(`{"commit": {"changes": [{`+c.change+`}]}}`), cmd); err != nil {
			t.Fatal(err)
		}
		const prefix = "commit.changes[0]."
		if path, field := added.In(cmd), added.FieldIn(cmd); strings.TrimPrefix(path, prefix) != c.path || strings.TrimPrefix(field, prefix) != c.field {
			t.Errorf("%s: got %q and the field %q, want %q and %q", c.change, path, field, c.path, c.field)
		}
	}
}

func TestAdded_HasTheMarkOfAnUpgrade(t *testing.T) {
	commit := &musterv1.CommitCommand{Group: "g", Level: 7}
	cmd := &musterv1.Command{Command: &musterv1.Command_Commit{Commit: commit}}
	if got := release.Added().In(cmd); got != "" {
		t.Errorf("a raise as 0.7 writes it has %s", got)
	}
	commit.UpgradedTo = uint32(release.Current)
	if got := release.Added().In(cmd); got != "commit.upgraded_to" {
		t.Errorf("got %q", got)
	}
}

func TestCheck_AcceptsThePredecessorAndLater(t *testing.T) {
	for n, want := range map[release.Number]string{
		0: "gw-1 is older than release 0.3, and 0.8 works only beside 0.7 or newer; upgrade it",
		6: "gw-1 is of release 0.6, and 0.8 works only beside 0.7 or newer; upgrade it",
		7: "", 8: "", 9: "",
	} {
		if err := release.Check("gw-1", n); (err == nil) != (want == "") || (err != nil && !strings.HasPrefix(err.Error(), want)) {
			t.Errorf("release %s: %v", n, err)
		}
	}
}

func TestAdded_HasVariablesWithDashes(t *testing.T) {
	for text, isNew := range map[string]bool{"/a": false, "/$uri-${arg_a}$": false, "/${arg_a}/${arg_a-b}": true} {
		config := &structpb.Struct{Fields: map[string]*structpb.Value{"uri": structpb.NewStringValue(text)}}
		for _, route := range []*musterv1.Route{
			{Plugins: map[string]*structpb.Struct{"auth-request": config}},
			{Plugins: map[string]*structpb.Struct{"proxy-rewrite": config}},
			{Upstream: &musterv1.Upstream{Key: text}},
		} {
			if got := release.Added().In(route); (got != "") != isNew {
				t.Errorf("%v: got %q", route, got)
			}
		}
	}
}
