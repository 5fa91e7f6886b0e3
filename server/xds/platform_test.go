package xds

import (
	"slices"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

func trustingCluster(t *testing.T) snapshot.Upsert {
	t.Helper()
	tls, err := anypb.New(&tlsv3.UpstreamTlsContext{CommonTlsContext: &tlsv3.CommonTlsContext{
		ValidationContextType: &tlsv3.CommonTlsContext_ValidationContext{ValidationContext: &tlsv3.CertificateValidationContext{
			TrustedCa: &corev3.DataSource{Specifier: &corev3.DataSource_Filename{Filename: compile.SystemRoots}},
		}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	b, err := proto.Marshal(&clusterv3.Cluster{Name: "c", TransportSocket: &corev3.TransportSocket{
		Name: "tls", ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: tls},
	}})
	if err != nil {
		t.Fatal(err)
	}
	return snapshot.Upsert{Key: compile.Key{TypeURL: wire.ClusterType, Name: "c"}, Body: b}
}

// rootsIn returns the file that the response's only cluster names.
func rootsIn(t *testing.T, r *discoveryv3.DeltaDiscoveryResponse) string {
	t.Helper()
	c, tls := &clusterv3.Cluster{}, &tlsv3.UpstreamTlsContext{}
	if err := r.GetResources()[0].GetResource().UnmarshalTo(c); err != nil {
		t.Fatal(err)
	}
	if err := c.GetTransportSocket().GetTypedConfig().UnmarshalTo(tls); err != nil {
		t.Fatal(err)
	}
	return tls.GetCommonTlsContext().GetValidationContext().GetTrustedCa().GetFilename()
}

// An Envoy names the file that it lacks. It alone then gets those of other systems in turn,
// and in the end its refusal stands.
func TestServer_EnvoyGetsRootsOfItsSystem(t *testing.T) {
	f := serve(t, Config{})
	f.mu.Lock()
	f.rev++
	f.snap = f.snap.Apply(wire.Version{Epoch: 1, Revision: f.rev}, []snapshot.Upsert{trustingCluster(t)}, nil)
	f.hub.Publish(f.snap.Published(time.Now()))
	f.mu.Unlock()
	var tried []string
	for ended := true; ended; {
		s := f.delta(f.dial())
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ClusterType})
		r := recv(t, s)
		tried = append(tried, rootsIn(t, r))
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{
			TypeUrl: wire.ClusterType, ResponseNonce: r.GetNonce(),
			ErrorDetail: &rpcstatus.Status{Message: "invalid path: " + tried[len(tried)-1]},
		})
		if ended = len(tried) < 6; ended {
			if _, err := s.Recv(); status.Code(err) != codes.Unavailable {
				t.Fatalf("after %v: %v", tried, err)
			}
		}
	}
	want := []string{
		compile.SystemRoots, "/etc/ssl/certs/ca-bundle.crt", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
		"/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem", compile.SystemRoots,
	}
	if !slices.Equal(tried, want) {
		t.Errorf("tried %v", tried)
	}
	other := f.delta(f.dial())
	send(t, other, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("b"), TypeUrl: wire.ClusterType})
	if got := rootsIn(t, recv(t, other)); got != compile.SystemRoots {
		t.Errorf("another Envoy: %s", got)
	}
}

// An Envoy whose machine has no IPv6 gets listeners for IPv4 alone.
func TestServer_EnvoyWithoutIPv6ListensOnIPv4(t *testing.T) {
	f := serve(t, Config{})
	body, err := proto.Marshal(&listenerv3.Listener{Name: "http", Address: &corev3.Address{Address: &corev3.Address_SocketAddress{
		SocketAddress: &corev3.SocketAddress{Address: "::", Ipv4Compat: true},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	f.mu.Lock()
	f.rev++
	f.snap = f.snap.Apply(wire.Version{Epoch: 1, Revision: f.rev}, []snapshot.Upsert{{Key: compile.Key{TypeURL: wire.ListenerType, Name: "http"}, Body: body}}, nil)
	f.hub.Publish(f.snap.Published(time.Now()))
	f.mu.Unlock()
	for _, want := range []string{"::", "0.0.0.0"} {
		s := f.delta(f.dial())
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ListenerType})
		r, l := recv(t, s), &listenerv3.Listener{}
		if err := r.GetResources()[0].GetResource().UnmarshalTo(l); err != nil {
			t.Fatal(err)
		}
		if got := l.GetAddress().GetSocketAddress(); got.GetAddress() != want || got.GetIpv4Compat() != (want == "::") {
			t.Fatalf("it is to listen on %v, want %s", got, want)
		}
		if want == "::" {
			send(t, s, &discoveryv3.DeltaDiscoveryRequest{
				TypeUrl: wire.ListenerType, ResponseNonce: r.GetNonce(),
				ErrorDetail: &rpcstatus.Status{Message: "Error adding/updating listener(s) http: malformed IP address: ::\n"},
			})
			if _, err := s.Recv(); status.Code(err) != codes.Unavailable {
				t.Fatal(err)
			}
		}
	}
}
