package admin

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func TestWithdrawalWarnings(t *testing.T) {
	const (
		ssl      = `{"ssl": {"id": "a", "client": {"ca": "VALUE"}}}`
		route    = `{"stream_route": {"id": "a", "plugins": {"ip-restriction": {"whitelist": ["VALUE"]}}}}`
		open     = `{"stream_route": {"id": "a"}}`
		inherits = `{"stream_route": {"id": "a", "service_id": "guarded"}}`
		service  = `{"service": {"id": "a", "type": "stream", "plugins": {"ip-restriction": {"whitelist": ["VALUE"]}}}}`

		drained = "at envoy: they last until Envoy's drain time ends"
		kept    = "at envoy: they last for as long as"
	)
	with := func(object, value string) []*musterv1.Change {
		r := &musterv1.Resource{}
		if err := protojson.Unmarshal([]byte(strings.ReplaceAll(object, "VALUE", value)), r); err != nil {
			t.Fatal(err)
		}
		return []*musterv1.Change{put(r)}
	}
	current := []*musterv1.DataPlane{
		{Id: "gw", UserAgent: "muster-gateway/1"},
		{Id: "gone", State: musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE},
		{Id: "client", UserAgent: "gRPC Go/1.85.0"},
	}
	mixed := append([]*musterv1.DataPlane{{Id: "envoy", UserAgent: "envoy/1.40.0"}}, current...)
	httpService := strings.Replace(service, "stream", "http", 1)
	untyped := strings.Replace(httpService, `"a"`, `"used"`, 1)
	for _, c := range []struct {
		name                 string
		before, after, value string
		planes               []*musterv1.DataPlane
		field                string
		want                 []string
	}{
		{"client CA", ssl, ssl, "new", mixed, "ssl.client", []string{drained}},
		{"changed restriction", route, route, "new", mixed, "stream_route.plugins.ip-restriction", []string{kept}},
		{"first restriction", open, route, "new", mixed, "stream_route.plugins.ip-restriction", []string{drained}},
		{"the service's restriction takes over", route, inherits, "", mixed, "stream_route.plugins.ip-restriction", []string{kept}},
		{"service", service, service, "new", mixed, "service.plugins.ip-restriction", []string{kept}},
		{"service without a type", untyped, untyped, "new", mixed, "service.plugins.ip-restriction", []string{kept}},
		{"narrower source", open, `{"stream_route": {"id": "a", "remote_addr": "10.0.0.0/8"}}`, "", mixed, "stream_route.remote_addr", []string{drained}},
		{"first client CA, without stream routes", `{"ssl": {"id": "a"}}`, ssl, "new", mixed, "", nil},
		{"removed restriction", route, open, "", mixed, "", nil},
		{"unchanged", ssl, ssl, "old", mixed, "", nil},
		{"only gateways", ssl, ssl, "new", current, "", nil},
		{"HTTP service", httpService, httpService, "new", mixed, "", nil},
	} {
		stored := slices.Concat(with(strings.Replace(service, `"a"`, `"guarded"`, 1), "other"), with(c.before, "old"))
		if c.before == untyped {
			stored = append(stored, with(`{"stream_route": {"id": "a", "service_id": "used"}}`, "")...)
		}
		s, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
		s, _ = s.Apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: stored}}})
		g, _ := s.Group("g")
		got := withdrawalWarnings(g, with(c.after, c.value), func() []*musterv1.DataPlane { return c.planes })
		if !slices.EqualFunc(got, c.want, func(w *musterv1.Warning, text string) bool {
			return w.GetField() == "changes[0].put."+c.field && strings.Contains(w.GetMessage(), text)
		}) {
			t.Errorf("%s: %v, want %q at %q", c.name, got, c.want, c.field)
		}
	}
}
