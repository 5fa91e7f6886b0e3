package xdsport

import (
	"context"
	"errors"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/wire"
)

// everyGroup finds a group of any name.
type everyGroup struct{ unusedGroups }

// unusedGroups can be embedded: a field named Groups would hide the method.
type unusedGroups = Groups

func (everyGroup) Name(id string) string { return id }

func (everyGroup) Find(_ context.Context, name string, _ *corev3.Node) (string, error) {
	return name, nil
}

func TestPort_ServesOnlyPublishedGroupsWhileStarting(t *testing.T) {
	published := func(group string) bool { return group == "published" }
	for _, tc := range []struct {
		name, group string
		early       func(string) bool
		want        codes.Code
	}{
		{"published", "published", published, codes.OK},
		{"not compiled yet", "pending", published, codes.Unavailable},
		{"without ServesEarly", "published", nil, codes.Unavailable},
	} {
		t.Run(tc.name, func(t *testing.T) {
			p := &Port{cfg: Config{Groups: everyGroup{}, Serves: func() error { return errors.New("starting") }, ServesEarly: tc.early}}
			if _, err := p.authorizeDataPlane(t.Context(), &corev3.Node{Id: "n", Cluster: tc.group}); status.Code(err) != tc.want {
				t.Errorf("data plane: got %v, want %v", err, tc.want)
			}
			relay := &corev3.Node{Id: "r", Cluster: tc.group, UserAgentName: wire.RelayAgent}
			if _, err := p.authorizeDataPlane(t.Context(), relay); status.Code(err) != codes.Unavailable {
				t.Errorf("relay: got %v, want Unavailable", err)
			}
		})
	}
}
