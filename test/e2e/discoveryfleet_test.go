//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	rolloutRunning  = musterv1.RolloutState_ROLLOUT_STATE_RUNNING
	rolloutFinished = musterv1.RolloutState_ROLLOUT_STATE_FINISHED
	rolloutReverted = musterv1.RolloutState_ROLLOUT_STATE_REVERTED
)

// awaitRefusal waits until a data plane has refused a route's upstream.
func (s *discoverySite) awaitRefusal(route string) {
	s.t.Helper()
	s.awaitAll("the route is refused", func(p *discoveryPlane) error {
		status := s.statusOf(p.id)
		return unless(status.GetState() == musterv1.DataPlaneState_DATA_PLANE_STATE_NACKED, status.String())
	})
	s.awaitOutput("dp status", "NACKED", "route/"+route)
}

func TestDiscovery_ARegistryThatIsNotInTheFileIsRefused(t *testing.T) {
	s := newDiscoverySite(t)
	s.follow("orders")
	s.startPlanes(envoys)
	s.apply(discoveredRoutes("eureka", "absent"))
	flags := []string{"--registries-file", s.path("registries.yaml")} // these two start with a configuration that they refuse in part
	s.addPlane(muster, "late-gateway", nil, flags...)
	s.addPlane(muster, "late-envoy", &envoys[0], flags...)
	s.awaitRefusal("absent")
	s.awaitOutput("dp status", "eureka", "--registries-file")
	s.awaitServed("absent", "503")
	s.register("orders", s.b)
	s.awaitServed("orders", "b")
	s.run("", "delete", "route/absent", "--yes")
	s.awaitFailing(nil)
}

func TestDiscovery_DataPlanesThatCannotResolveAreNamed(t *testing.T) {
	s := newDiscoverySite(t)
	for _, binary := range envoys {
		s.fleet = append(s.fleet, &discoveryPlane{plane: (&site{Dev: s.dev}).startEnvoy(t, "default", binary)})
	}
	s.awaitServed("plain", "a")
	s.follow("orders")
	s.awaitRefusal("orders")
	s.awaitServed("orders", "503")
	s.apply(fmt.Sprintf("routes: [{id: later, uri: /later, upstream: {nodes: {%q: 1}}}]", s.b.Addr()))
	s.awaitServed("later", "b")
	s.checkServed("plain", "a")
}

func TestDiscovery_RolloutsOfANewRoute(t *testing.T) {
	needConsul(t)
	for cohort, name := range []string{"gateway", "envoy"} {
		t.Run(name, func(t *testing.T) {
			s := newDiscoverySite(t)
			s.register("known", s.a)
			s.register("refused", s.a)
			s.proxy.intercept("/refused", respondWith(http.StatusForbidden))
			s.startPlanes(envoys[:1])
			s.awaitAll("the server lists it", func(p *discoveryPlane) error { return unless(s.statusOf(p.id).GetStageable(), "it is not stageable") })
			for _, c := range []struct {
				registryType, service string
				want                  musterv1.RolloutState
			}{
				{"eureka", "absent", rolloutReverted},
				{"consul", "unknown", rolloutRunning},
				{"consul", "refused", rolloutRunning},
				{"consul", "known", rolloutFinished},
			} {
				s.apply(discoveredRoutes(c.registryType, c.service), "--rollout", "id="+s.fleet[cohort].id+":1s,100%")
				s.await("the rollout of "+c.service+" is decided", func() error {
					resp, err := s.api.Rollouts.GetRollout(t.Context(), &musterv1.GetRolloutRequest{Group: "default"})
					state, progress := resp.GetRollout().GetState(), resp.GetProgress()
					held := progress.GetWaitsForApproval() && progress.GetAcked() == 1
					return errors.Join(err, unless(state == c.want && (c.want != rolloutRunning || held), fmt.Sprint(state, ": ", progress.GetStatus())))
				})
				if c.want == rolloutRunning {
					s.awaitOutput("dp show "+s.fleet[cohort].id, "consul:"+c.service)
					s.awaitOutput("rollout status", "waiting for approval", "dp show "+s.fleet[cohort].id)
					s.check(s.fleet[1-cohort].distributes(t, c.service, "404"))
					s.run("", "rollout", "abort")
				}
				if c.want != rolloutFinished {
					s.awaitServed(c.service, "404")
					s.awaitFailing(nil)
				}
			}
			s.awaitServed("known", "a")
		})
	}
}

func TestDiscovery_ApplyRefuses(t *testing.T) {
	s := newDiscoverySite(t)
	const orders = "discovery_type: consul, service_name: orders"
	route := func(fields string) string { return "routes: [{id: r, uri: /r, upstream: {" + fields + "}}]" }
	for _, c := range []struct{ file, want string }{
		{route(orders + ", scheme: https, pass_host: node, tls: {verify: true}"), "sni"},
		{"stream_routes: [{id: s, server_port: 9100, upstream: {" + orders + ", scheme: tls, tls: {verify: true}}}]", "sni"},
		{route("discovery_type: consul, service_name: ../kv"), "slash"},
		{route("discovery_type: nacos, service_name: orders, discovery_args: {metadata: {a: b}}"), "metadata"},
		{route("discovery_type: kubernetes, service_name: orders"), "muster ingress"},
	} {
		if _, err := s.api.CLI(t.Context(), c.file, "apply", "-", "-g", "default"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error with %q", c.file, err, c.want)
		}
	}
}
