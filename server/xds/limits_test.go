package xds

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

func (f *fixture) refused(why reason) float64 {
	return valueOf(f.srv.metrics.refusals.WithLabelValues(string(why)))
}

// valueOf returns the value of a counter or gauge.
func valueOf(m prometheus.Metric) float64 {
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		panic(err) // a metric of our own
	}
	return out.GetCounter().GetValue() + out.GetGauge().GetValue()
}

func TestServer_SilentStreamEnds(t *testing.T) {
	f := serve(t, Config{Limits: Limits{FirstMessage: 50 * time.Millisecond}})
	wantEnd(t, f.delta(f.dial()), codes.DeadlineExceeded, "no request came")
	if f.refused(reasonFirstMessage) != 1 {
		t.Error("not counted")
	}
}

func TestServer_StreamEndsWhenNothingIsRead(t *testing.T) {
	ends := endings{with: make(chan error, 1)}
	f := serve(t, Config{Observer: ends, Timing: Timing{Ack: 50 * time.Millisecond}})
	large := strings.Repeat("x", 10*sendAhead) // more than gRPC and the client take without a read
	f.publish(wire.SecretType, map[string]string{"s": large})
	f.publish(wire.EndpointType, map[string]string{"e": large})
	cc, err := grpc.NewClient(f.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<16))
	if err != nil {
		t.Fatal(err)
	}
	defer cc.Close()
	s := f.delta(cc)
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("mute"), TypeUrl: wire.SecretType, ResourceNamesSubscribe: []string{"s"}})
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.EndpointType, ResourceNamesSubscribe: []string{"e"}})
	select {
	case err := <-ends.with:
		if status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("its stream ended with %v", err)
		}
	case <-time.After(time.Minute):
		t.Error("its stream continues")
	}
}

// endings is an Observer of what streams end with.
type endings struct {
	NopObserver
	with chan error
}

func (e endings) Disconnected(_ *Stream, err error) { e.with <- err }

func TestLimits_StreamsPerConnection(t *testing.T) {
	f := serve(t, Config{Limits: Limits{StreamsPerConnection: 2}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	cc := f.dial()
	for i := range 2 {
		s := f.delta(cc)
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode(fmt.Sprint(i)), TypeUrl: wire.ListenerType})
		recv(t, s)
	}
	wantEnd(t, f.delta(cc), codes.ResourceExhausted, "more than 2 streams")
	s := f.delta(f.dial()) // another connection has its own
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("x"), TypeUrl: wire.ListenerType})
	recv(t, s)
	if f.refused(reasonStreams) != 1 {
		t.Error("not counted")
	}
}

func TestLimits_RelayMayHaveMoreStreams(t *testing.T) {
	f := serve(t, Config{Limits: Limits{StreamsPerConnection: 1}})
	cc := f.dial()
	ask := func(group int) deltaStream {
		f.hub.Publish(snapshot.Empty(fmt.Sprint(group), 1))
		n := testNode("relay")
		n.Cluster, n.UserAgentName, n.ClientFeatures = fmt.Sprint(group), wire.RelayAgent, []string{release.Current.Feature()}
		s := f.delta(cc)
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: n, TypeUrl: wire.RelayedType, ResourceNamesSubscribe: []string{"*"}})
		return s
	}
	for group := range relayStreams {
		recv(t, ask(group))
	}
	wantEnd(t, ask(relayStreams), codes.ResourceExhausted, fmt.Sprintf("more than %d streams", relayStreams))
}

func TestLimits_ConnectionsPerAddress(t *testing.T) {
	f := serve(t, Config{Limits: Limits{ConnectionsPerAddress: 1}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	first := f.dial()
	s := f.delta(first)
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ListenerType})
	recv(t, s)

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := discoveryv3.NewAggregatedDiscoveryServiceClient(f.dial()).DeltaAggregatedResources(ctx)
	if err == nil {
		t.Error("a second connection of the address was served")
	}
	testwait.Until(t, "the refusal is counted", func() bool { return f.refused(reasonAddress) > 0 })

	// A connection that closes makes room.
	_ = first.Close()
	testwait.Until(t, "the connection is gone", func() bool { return valueOf(f.srv.metrics.connections) == 0 })
	s = f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ListenerType})
	recv(t, s)
}

func TestLimits_Connections(t *testing.T) {
	f := serve(t, Config{Limits: Limits{Connections: 1}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	s := f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ListenerType})
	recv(t, s)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, err := discoveryv3.NewAggregatedDiscoveryServiceClient(f.dial()).DeltaAggregatedResources(ctx); err == nil {
		t.Error("a second connection was served")
	}
	testwait.Until(t, "the refusal is counted", func() bool { return f.refused(reasonConnections) > 0 })
}

func TestLimits_SubscriptionsAndTypes(t *testing.T) {
	f := serve(t, Config{Limits: Limits{Subscriptions: 2, Types: 1}})
	f.publish(wire.EndpointType, map[string]string{"a": "1"})
	s := f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.EndpointType, ResourceNamesSubscribe: []string{"a", "b", "c"}})
	wantEnd(t, s, codes.ResourceExhausted, "more than 2 subscriptions on one stream")
	s = f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("b"), TypeUrl: wire.EndpointType, ResourceNamesSubscribe: []string{"a"}})
	recv(t, s)
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.ListenerType})
	wantEnd(t, s, codes.ResourceExhausted, "more than 1 types on one stream")
	for _, why := range []session.Limit{session.LimitSubscriptions, session.LimitTypes} {
		if f.refused(reason(why)) != 1 {
			t.Errorf("%s is not counted", why)
		}
	}
}

func TestLimits_MessageSize(t *testing.T) {
	f := serve(t, Config{Limits: Limits{MessageSize: 1000}})
	f.publish(wire.EndpointType, map[string]string{"a": "1"})
	s := f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.EndpointType, ResourceNamesSubscribe: []string{strings.Repeat("x", 1000)}})
	wantEnd(t, s, codes.ResourceExhausted, "larger than max")
	// gRPC refuses the client before it reports that to this server.
	testwait.Until(t, "it is counted", func() bool { return f.refused(reasonMessageSize) == 1 })
}

func TestLimits_ColdStarts(t *testing.T) {
	f := serve(t, Config{Limits: Limits{ColdStarts: 1}})
	f.publish(wire.EndpointType, map[string]string{"a": "1"})
	f.srv.cold <- struct{}{} // somebody else's
	var names []string
	for i := range coldNames + 1 {
		names = append(names, fmt.Sprint(i))
	}
	cold := f.delta(f.dial())
	send(t, cold, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("cold"), TypeUrl: wire.EndpointType, ResourceNamesSubscribe: names})
	testwait.Until(t, "it waits for its turn", func() bool { return f.srv.coldWaiting.Load() == 1 })
	// A small request does not wait behind it.
	warm := f.delta(f.dial())
	send(t, warm, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("warm"), TypeUrl: wire.EndpointType, ResourceNamesSubscribe: []string{"a"}})
	recv(t, warm)
	if f.srv.coldWaiting.Load() != 1 {
		t.Error("it did not wait")
	}
	<-f.srv.cold
	recv(t, cold)
}

// TestLimits_MinPing speaks HTTP/2 by hand: gRPC's clients keep
// to ten seconds.
func TestLimits_MinPing(t *testing.T) {
	t.Parallel()
	f := serve(t, Config{Limits: Limits{MinPing: time.Minute}})
	conn, err := net.Dial("tcp", f.addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := conn.Write([]byte(http2.ClientPreface)); err != nil {
		t.Fatal(err)
	}
	framer := http2.NewFramer(conn, conn)
	if err := framer.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	for range 10 {
		_ = framer.WritePing(false, [8]byte{}) // fails when the connection is closed
	}
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			t.Fatalf("no GOAWAY came: %v", err)
		}
		if g, ok := frame.(*http2.GoAwayFrame); ok {
			if g.ErrCode != http2.ErrCodeEnhanceYourCalm || string(g.DebugData()) != "too_many_pings" {
				t.Errorf("GOAWAY with %v %q", g.ErrCode, g.DebugData())
			}
			testwait.Until(t, "it is counted", func() bool { return f.ended(disconnectViolation) == 1 })
			return
		}
	}
}

func TestLimits_ConnectionAge(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	f := serve(t, Config{Limits: Limits{ConnectionAge: time.Second, ConnectionAgeGrace: 50 * time.Millisecond}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	cc := f.dial()
	for range 2 { // the client comes back by itself, on a new connection
		s := f.delta(cc)
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ListenerType})
		recv(t, s)
		if _, err := s.Recv(); status.Code(err) != codes.Unavailable {
			t.Errorf("the stream ended with %v", err)
		}
	}
}

func TestServer_NewestStreamOfNodeWins(t *testing.T) {
	f := serve(t, Config{Limits: Limits{Replacements: 2}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	connect := func() deltaStream {
		s := f.delta(f.dial())
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("same"), TypeUrl: wire.ListenerType})
		return s
	}
	first := connect()
	recv(t, first)
	second := connect()
	recv(t, second)
	wantEnd(t, first, codes.Aborted, "newer stream")
	third := connect()
	recv(t, third)
	wantEnd(t, second, codes.Aborted, "newer stream")
	// Two that take turns do so for a while only.
	wantEnd(t, connect(), codes.AlreadyExists, "must not share a node id")
	f.publish(wire.ListenerType, map[string]string{"l": "2"})
	send(t, third, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.ListenerType, ResponseNonce: "1"})
	recv(t, third) // the one that was there stays
}

func TestServer_SuccessorsAreNoDuplicates(t *testing.T) {
	f := serve(t, Config{Limits: Limits{Replacements: 1}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	var last deltaStream
	for _, features := range [][]string{nil, {wire.Successor}, {wire.Successor}, nil, {wire.Successor}} {
		n, s := testNode("same"), f.delta(f.dial())
		n.ClientFeatures = features
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: n, TypeUrl: wire.ListenerType})
		recv(t, s)
		if last != nil {
			wantEnd(t, last, codes.Aborted, "newer stream")
		}
		last = s
	}
}

func TestServer_DuplicateNodeIDIsLogged(t *testing.T) {
	var log logged
	f := serve(t, Config{Limits: Limits{Replacements: 1}, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	for i := range 5 {
		s := f.delta(f.dial())
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("same"), TypeUrl: wire.ListenerType})
		if i < 2 {
			recv(t, s)
		} else {
			wantEnd(t, s, codes.AlreadyExists, "must not share a node id")
		}
	}
	text := log.String()
	if n := strings.Count(text, "two data planes have the same node id"); n != 1 {
		t.Errorf("it was logged %d times within a minute:\n%s", n, text)
	}
	if !strings.Contains(text, "level=WARN") || strings.Count(text, "=127.0.0.1:") != 2 {
		t.Errorf("it was logged as %s", text)
	}
}

func TestServer_AgentMayShareNodeID(t *testing.T) {
	f := serve(t, Config{})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	plane := f.delta(f.dial())
	send(t, plane, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("gw-1"), TypeUrl: wire.ListenerType})
	first := recv(t, plane)
	agent := f.delta(f.dial())
	as := testNode("gw-1")
	as.UserAgentName, as.ClientFeatures = wire.RelayAgent, []string{release.Current.Feature()}
	send(t, agent, &discoveryv3.DeltaDiscoveryRequest{Node: as, TypeUrl: wire.RelayedType, ResourceNamesSubscribe: []string{"*"}})
	recv(t, agent)
	f.publish(wire.ListenerType, map[string]string{"l": "2"})
	send(t, plane, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.ListenerType, ResponseNonce: first.GetNonce()})
	recv(t, plane) // neither threw the other out
}

func TestServer_StreamOfGoneClientReplacesNone(t *testing.T) {
	gone, late, arrived := make(chan struct{}), make(chan struct{}), make(chan struct{})
	var calls atomic.Int32
	f := serve(t, Config{Authorize: func(ctx context.Context, n *corev3.Node) (string, error) {
		if calls.Add(1) == 1 { // the first to come is worked on last
			close(arrived)
			<-ctx.Done()
			close(gone)
			<-late
		}
		return n.GetCluster(), nil
	}})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	leaving := f.dial()
	send(t, f.delta(leaving), &discoveryv3.DeltaDiscoveryRequest{Node: testNode("same"), TypeUrl: wire.ListenerType})
	<-arrived
	_ = leaving.Close()
	<-gone
	back := f.delta(f.dial())
	send(t, back, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("same"), TypeUrl: wire.ListenerType})
	resp := recv(t, back)
	close(late)
	testwait.Until(t, "the first stream ended", func() bool {
		f.srv.mu.Lock()
		defer f.srv.mu.Unlock()
		return len(f.srv.streams) == 1
	})
	f.publish(wire.ListenerType, map[string]string{"l": "2"})
	send(t, back, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.ListenerType, ResponseNonce: resp.GetNonce()})
	recv(t, back)
}

func TestServer_GRPCClientHasStreamPerTarget(t *testing.T) {
	f := serve(t, Config{})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	cc := f.dial()
	n := testNode("client")
	n.UserAgentName = "gRPC Go"
	for range 3 {
		s := f.delta(cc)
		send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: n, TypeUrl: wire.ListenerType, ResourceNamesSubscribe: []string{"l"}})
		recv(t, s)
		defer func() {
			_ = s.CloseSend()
			wantClean(t, s)
		}()
	}
}

// wantClean waits for a stream to end as its client ended it.
func wantClean(t *testing.T, s deltaStream) {
	t.Helper()
	for {
		if _, err := s.Recv(); err != nil {
			if err.Error() != "EOF" {
				t.Errorf("the stream ended with %v", err)
			}
			return
		}
	}
}

func TestServer_OldEnvoyIsRefused(t *testing.T) {
	f := serve(t, Config{})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	n := testNode("old")
	n.UserAgentName = "envoy"
	n.UserAgentVersionType = &corev3.Node_UserAgentBuildVersion{UserAgentBuildVersion: &corev3.BuildVersion{
		Version: &typev3.SemanticVersion{MajorNumber: 1, MinorNumber: 37, Patch: 4},
	}}
	s := f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: n, TypeUrl: wire.ListenerType})
	wantEnd(t, s, codes.FailedPrecondition, "Envoy 1.37 is too old: upgrade it to 1.38 or newer")
}

func TestMetrics(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	f := serve(t, Config{Metrics: reg})
	f.publish(wire.ListenerType, map[string]string{"l": "1"})
	s := f.delta(f.dial())
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{Node: testNode("a"), TypeUrl: wire.ListenerType})
	r := recv(t, s)
	send(t, s, &discoveryv3.DeltaDiscoveryRequest{TypeUrl: wire.ListenerType, ResponseNonce: r.GetNonce()})
	m := f.srv.metrics.of(wire.ListenerType)
	testwait.Until(t, "the acknowledgement is counted", func() bool { return valueOf(m.acks) == 1 })
	if got := valueOf(m.responses); got != 1 {
		t.Errorf("%v responses counted", got)
	}
	if _, err := reg.Gather(); err != nil {
		t.Error(err)
	}
}

// pacedConn writes 4 KiB at a time, with a pause.
type pacedConn struct {
	net.Conn
	pause time.Duration
}

func (c pacedConn) Write(b []byte) (n int, err error) {
	for part := range slices.Chunk(b, 4<<10) {
		if len(b) > 1<<10 {
			time.Sleep(c.pause)
		}
		written, err := c.Conn.Write(part)
		if n += written; err != nil {
			return n, err
		}
	}
	return n, nil
}

func TestServer_WaitsForAFirstRequestThatKeepsArriving(t *testing.T) {
	testmode.SkipIfShort(t)
	for name, c := range map[string]struct {
		pause time.Duration
		want  codes.Code
	}{
		"on a slow link": {20 * time.Millisecond, codes.OK},
		"a trickle":      {1500 * time.Millisecond, codes.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := serve(t, Config{Limits: Limits{FirstMessage: 2 * time.Second}})
			f.publish(wire.SecretType, map[string]string{"s": "x"})
			cc, err := grpc.NewClient(f.addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithWriteBufferSize(0),
				grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
					conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
					return pacedConn{conn, c.pause}, err
				}))
			if err != nil {
				t.Fatal(err)
			}
			defer cc.Close()
			s := f.delta(cc)
			send(t, s, &discoveryv3.DeltaDiscoveryRequest{
				Node: testNode("far"), TypeUrl: wire.SecretType, ResourceNamesSubscribe: []string{"s"},
				InitialResourceVersions: map[string]string{"s": strings.Repeat("v", 600<<10)}, // three seconds on the slow link
			})
			if _, err := s.Recv(); status.Code(err) != c.want {
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}
