//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/extension/limits/lease"
	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// TestLimits_MeasureCost measures real servers, then a real relay. What is below them is package lease in
// this process, without xDS and HTTP.
func TestLimits_MeasureCost(t *testing.T) {
	testmode.NeedLinux(t, "/proc")
	if !*measureLimits {
		t.Skip("run make limits-measure")
	}
	s := newLimitedSite(t, time.Minute)
	perRelay := sized(1000, 2)
	for _, keys := range sized([]uint64{1, 1000, 10_000}, []uint64{1}) {
		t.Run(fmt.Sprintf("servers, 10 relays, %d data planes, %d keys", 10*perRelay, keys), func(t *testing.T) {
			m := newLeaseMeter(t, s.cluster.Members[0].Pid(), s.cluster.Members[1].Pid(), s.cluster.Members[2].Pid())
			for i := range 10 {
				relay := lease.NewService(m.dial(s.XDSAddrs[i%3]), func() bool { return false }, slog.New(slog.DiscardHandler))
				m.running.Go(func() { _ = relay.Run(t.Context()) })
				for range perRelay {
					m.addReporter(relay)
				}
			}
			m.measure(keys)
		})
	}
	t.Run(fmt.Sprintf("relay, %d data planes, 1 key", perRelay), func(t *testing.T) {
		relay := s.relay(t, 1)
		m := newLeaseMeter(t, relay.Pid())
		for range perRelay {
			m.add(m.dial(relay.XDSAddr))
		}
		m.measure(1)
	})
}

// leaseMeter measures what leases cost some processes.
type leaseMeter struct {
	t            *testing.T
	pids         []int
	planes       []func(lease.Budget)
	running      sync.WaitGroup
	calls, bytes atomic.Int64
}

func newLeaseMeter(t *testing.T, pids ...int) *leaseMeter {
	m := &leaseMeter{t: t, pids: pids}
	t.Cleanup(m.running.Wait)
	before, seconds := m.cpu(), sized[time.Duration](10, 1)
	time.Sleep(seconds * time.Second)
	t.Logf("before: %v of CPU a second", (m.cpu()-before)/seconds)
	return m
}

func (m *leaseMeter) dial(addr string) lease.Parent {
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<20))
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = conn.Close() })
	return func(ctx context.Context, req *musterv1.LeaseRequest) (*musterv1.LeaseResponse, error) {
		req.Group, req.Node = limitedGroup, "simulated"
		resp, err := musterv1.NewLeaseServiceClient(conn).Lease(ctx, req)
		m.calls.Add(1)
		m.bytes.Add(int64(proto.Size(req) + proto.Size(resp)))
		return resp, err
	}
}

func (m *leaseMeter) add(parent lease.Parent) {
	g := lease.NewGroup(parent, slog.New(slog.DiscardHandler))
	m.planes = append(m.planes, func(b lease.Budget) { g.Take(b, false) })
	m.running.Go(func() {
		time.Sleep(rand.N(time.Second))
		g.Run(m.t.Context(), func() bool { return true })
	})
}

// addReporter adds a data plane that only reports each request: the timers of 10,000 would take a CPU.
func (m *leaseMeter) addReporter(relay *lease.Service) {
	counter := &musterv1.LimitCounter{Ends: time.Now().Add(time.Hour).UnixNano()}
	req := &musterv1.LeaseRequest{Instance: rand.Uint64(), DataPlanes: 1, Usage: []*musterv1.CounterUsage{{Counter: counter, Passed: 1, Demand: 1}}}
	m.planes = append(m.planes, func(b lease.Budget) {
		counter.Id, counter.Size, counter.Refill, counter.Period = b.ID, b.Size, b.Refill, int64(b.Period)
		req.Number++
		if _, err := relay.Lease(limitedGroup, req); err != nil {
			m.t.Fatal(err)
		}
	})
}

// measure gives each data plane a request a second, against a budget of ten for each in an hour.
func (m *leaseMeter) measure(keys uint64) {
	seconds := sized(30, 3)
	time.Sleep(sized(8*time.Second, time.Second))
	m.calls.Store(0)
	m.bytes.Store(0)
	size := int64(10*len(m.planes)) / int64(keys)
	before, began := m.cpu(), time.Now()
	for i := range seconds * len(m.planes) {
		time.Sleep(time.Duration(i)*time.Second/time.Duration(len(m.planes)) - time.Since(began))
		if time.Since(began) > time.Duration(seconds)*1100*time.Millisecond {
			m.t.Fatal("the machine is too busy to simulate the data planes")
		}
		m.planes[i%len(m.planes)](lease.Budget{ID: rand.N(keys), Size: size, Refill: size, Period: time.Hour})
	}
	took := time.Since(began).Seconds()
	m.t.Logf("a second, over %.0f s: %.0f ms of CPU, %.0f calls, %.0f bytes", took,
		float64((m.cpu()-before).Milliseconds())/took, float64(m.calls.Load())/took, float64(m.bytes.Load())/took)
}

func (m *leaseMeter) cpu() (sum time.Duration) {
	for _, pid := range m.pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			m.t.Skip("needs Linux: ", err)
		}
		var user, system time.Duration // in hundredths of a second
		if _, err := fmt.Sscan(strings.Join(strings.Fields(string(stat))[13:15], " "), &user, &system); err != nil {
			m.t.Fatal(err)
		}
		sum += (user + system) * 10 * time.Millisecond
	}
	return sum
}
