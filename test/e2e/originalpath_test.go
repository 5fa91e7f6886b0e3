package e2e

import (
	"fmt"
	"strings"
	"testing"
)

func TestOriginalPath_ApplyAndStatusSayThatEnvoyClosesTheRoute(t *testing.T) {
	t.Parallel()
	const route = "routes: [{id: raw, uri: /*, upstream: {nodes: {'127.0.0.1:%d': 1}}, plugins: {proxy-rewrite: {use_real_request_uri_unsafe: true}}}]"
	for _, group := range []string{"original-path", withAgents + "original-path"} {
		s, _ := extendedPlanes(t, group, route)
		statusWarns := func(want bool) {
			t.Helper()
			if err := eventually(t.Context(), ackTimeout, func() error {
				status, err := s.CLI(t.Context(), "", "dp", "status", "--group", group)
				if err == nil && strings.Contains(status, "responds with 503 for route/raw") != want {
					err = fmt.Errorf("%s: want a warning: %v\n%s", group, want, status)
				}
				return err
			}); err != nil {
				t.Error(err)
			}
		}
		statusWarns(len(envoys) > 0)
		_, said, err := s.CLIOutputs(t.Context(), fmt.Sprintf(route, 1), "apply", "-f", "-", "--group", group)
		if err != nil || !strings.Contains(said, "Envoy cannot forward the original path") {
			t.Errorf("apply says %q, %v", said, err)
		}
		if _, err := s.sync(t.Context(), group, strings.Replace(fmt.Sprintf(route, 1), "true", "false", 1)); err != nil {
			t.Fatal(err)
		}
		statusWarns(false)
	}
}
