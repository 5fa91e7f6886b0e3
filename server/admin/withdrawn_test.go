package admin

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestWithdrawalWarnings(t *testing.T) {
	const (
		ssl     = `{"ssl": {"id": "a", "client": {"ca": "VALUE"}}}`
		route   = `{"stream_route": {"id": "a", "plugins": {"ip-restriction": {"whitelist": ["VALUE"]}}}}`
		service = `{"service": {"id": "a", "type": "stream", "plugins": {"ip-restriction": {"whitelist": ["VALUE"]}}}}`
	)
	with := func(object, value string) []*musterv1.Change {
		r := &musterv1.Resource{}
		if err := protojson.Unmarshal([]byte(strings.ReplaceAll(object, "VALUE", value)), r); err != nil {
			t.Fatal(err)
		}
		return []*musterv1.Change{put(r)}
	}
	current := []*musterv1.DataPlane{{Id: "gw", Level: 4}, {Id: "gone", State: musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE}}
	mixed := append([]*musterv1.DataPlane{{Id: "envoy"}, {Id: "old", Level: 3}}, current...)
	for _, c := range []struct {
		object, after string
		planes        []*musterv1.DataPlane
		field         string
	}{
		{ssl, "new", mixed, "ssl.client"},
		{route, "new", mixed, "stream_route.plugins.ip-restriction"},
		{service, "new", mixed, "service.plugins.ip-restriction"},
		{ssl, "old", mixed, ""},
		{ssl, "new", current, ""},
		{strings.Replace(service, "stream", "http", 1), "new", mixed, ""},
	} {
		s, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g"}}})
		s, _ = s.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: with(c.object, "old")}}})
		g, _ := s.Group("g")
		got := withdrawalWarnings(g, with(c.object, c.after), func() []*musterv1.DataPlane { return c.planes })
		if c.field == "" && len(got) == 0 {
			continue
		}
		if len(got) != 1 || got[0].GetField() != "changes[0].put."+c.field || !strings.Contains(got[0].GetMessage(), "at envoy, old:") {
			t.Errorf("%s with %q: %v, want a warning at %q", c.object, c.after, got, c.field)
		}
	}
}
