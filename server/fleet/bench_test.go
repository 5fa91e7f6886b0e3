package fleet

import (
	"fmt"
	"testing"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/wire"
)

// An acknowledgement must cost the same however large the fleet is.
func BenchmarkAcknowledgement(b *testing.B) {
	for _, n := range []int{100, 10000} {
		b.Run(fmt.Sprintf("planes=%d", n), func(b *testing.B) {
			r := New(Config{Server: "srv-1", Now: time.Now})
			r.Published("g", rev(1))
			streams := make([]*xds.Stream, n)
			for i := range streams {
				streams[i] = &xds.Stream{ID: uint64(i + 1), Group: "g", Node: fmt.Sprintf("dp-%d", i), UserAgent: "envoy/1.40.0"}
				r.Connected(streams[i])
				for _, typ := range []string{wire.ClusterType, wire.EndpointType, wire.ListenerType, wire.RouteConfigurationType, wire.VirtualHostType} {
					r.Subscribed(streams[i], xds.Subscribed{TypeURL: typ, Wildcard: true})
				}
			}
			b.ReportAllocs()
			i, v := 0, uint64(1)
			for b.Loop() {
				if i%n == 0 {
					v++
					r.Published("g", rev(v))
				}
				s := streams[i%n]
				r.Sent(s, xds.Sent{TypeURL: wire.VirtualHostType, To: rev(v)})
				r.Acked(s, xds.Acked{TypeURL: wire.VirtualHostType, Version: rev(v)})
				r.Synced(s, rev(v))
				i++
			}
		})
	}
}

// BenchmarkWait measures a server at which the data planes of ten relays acknowledge a change, 10,000
// a second, while somebody waits. The work of its checks shows in B/op.
func BenchmarkWait(b *testing.B) {
	const relays, step = 10, 25 * time.Millisecond
	for _, n := range []int{10000, 50000} {
		b.Run(fmt.Sprintf("planes=%d", n), func(b *testing.B) {
			server := New(Config{Server: "srv-1", Now: time.Now})
			server.Published("g", rev(1))
			links, planes := make([]*uplink, relays), make([][]*dp, relays)
			for i := range links {
				r := New(Config{Server: fmt.Sprint("relay-", i), Now: time.Now})
				r.Published("g", rev(1))
				for j := range n / relays {
					planes[i] = append(planes[i], connect(r, uint64(j+1), fmt.Sprint("dp-", i, "-", j)).subscribe(wire.ClusterType).synced(1))
				}
				for links[i] = (&uplink{from: r, to: server, batches: true}); links[i].send().More; {
					continue
				}
			}
			b.ReportAllocs()
			for v := uint64(2); b.Loop(); v++ {
				server.Published("g", rev(v))
				done := make(chan error)
				go func() {
					done <- server.Wait(b.Context(), "g", all(v), func(*musterv1.WaitResponse) error { return nil })
				}()
				const perStep = 25
				for at := 0; at < n/relays; at += perStep {
					time.Sleep(step)
					for i, l := range links {
						for _, d := range planes[i][at : at+perStep] {
							d.synced(v)
						}
						l.send()
					}
				}
				if err := <-done; err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
