package xds

import (
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	routeservice "github.com/envoyproxy/go-control-plane/envoy/service/route/v3"
	runtimeservice "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"

	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// Some clients in Rust send nothing before they have the headers of the stream.
func TestServer_HeadersBeforeFirstRequest(t *testing.T) {
	f := serve(t, Config{})
	f.publish(session.ScopedRouteType, map[string]string{"a": "1"})
	s := f.delta(f.dial())
	if _, err := s.Header(); err != nil {
		t.Fatal(err)
	}
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: session.ScopedRouteType})
	recv(t, s)
}

func TestServer_RuntimeAndScopedRoutes(t *testing.T) {
	f := serve(t, Config{})
	f.publish(session.ScopedRouteType, map[string]string{"a": "1"})
	f.publish(wire.RuntimeType, map[string]string{"layer": "1"})
	cc := f.dial()
	scoped, runtime := routeservice.NewScopedRoutesDiscoveryServiceClient(cc), runtimeservice.NewRuntimeDiscoveryServiceClient(cc)
	for _, open := range []func() (deltaStream, error){
		func() (deltaStream, error) { return scoped.DeltaScopedRoutes(testContext(t)) },
		func() (deltaStream, error) { return runtime.DeltaRuntime(testContext(t)) },
	} {
		s, err := open()
		if err != nil {
			t.Fatal(err)
		}
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), ResourceNamesSubscribe: []string{"a", "layer"}})
		if r := recv(t, s); len(r.GetResources()) != 1 {
			t.Errorf("%v", r)
		}
	}
	sotw, err := runtime.StreamRuntime(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	send(t, sotw, &discoveryv3.DiscoveryRequest{Node: testNode("a"), ResourceNames: []string{"layer"}})
	if r := recv(t, sotw); len(r.GetResources()) != 1 {
		t.Errorf("%v", r)
	}
}
