package gateway

import (
	"context"
	"log/slog"
	"runtime"
	runtimemetrics "runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// admission keeps the gateway within its limits on connections, descriptors and memory, and reports what it
// refuses. A limit of 0 is none. It is safe for concurrent use.
type admission struct {
	maxClients, maxSockets, maxMemory int64
	log                               *slog.Logger

	clients   clientSet
	upstreams atomic.Int64 // open connections
	held      atomic.Int64 // bytes of bodies

	// Memory in use is the sum of these. Go measures it only when it collects garbage, which a burst outruns.
	charged     atomic.Int64 // the estimated costs of connections and requests, and held
	unexplained atomic.Int64 // by how much the last measurement exceeded charged

	shortages [resources]shortage

	aheadBuffers sync.Pool // of readAhead, which charges those in use
}

// resource is what the gateway can run out of.
type resource int

const (
	noShortage resource = iota - 1
	connections
	descriptors
	memory
	bodies
	resources // their number
)

func (r resource) String() string {
	return [...]string{"connections", "descriptors", "memory", "bodies"}[r]
}

func (r resource) advice() string {
	return [...]string{
		"the gateway closes connections; raise --max-connections, or add gateways",
		"the gateway is out of file descriptors, closes connections and responds with 503; raise the limit on open files",
		"the gateway closes connections and responds with 503; raise --max-heap, or add gateways",
		"the gateway has no room for the bodies that plugins hold and responds with 503; raise --max-heap",
	}[r]
}

// shortage is the record of one resource.
type shortage struct {
	total atomic.Int64              // refusals
	since atomic.Pointer[time.Time] // nil unless there was one within calmTime
}

// Estimates of memory, in bytes, for goroutines and buffers.
const (
	connectionCost = 32 << 10
	requestCost    = 64 << 10 // with its upstream connection
	uploadCost     = 96 << 10 // more, for a body that is streamed
)

// Shares of the memory limit, in percent. The rest is room for garbage and the runtime.
const (
	// Connections are refused earlier than requests, so that admitted connections can be served.
	connectionShare, requestShare = 60, 70
	bodyShare                     = 25
	// largeBodyShare is the part of bodyShare up to which plugins get bodies of more than wire.MaxBody bytes.
	largeBodyShare = 18
	// What a request can do without, such as a mirror, gets less of both, so that it crowds out nothing.
	spareShare, spareBodyShare = 50, 12
	// leastShare is always available, so that a group that is too large for the limit does not stop all traffic.
	leastShare = 5
)

const (
	// reservedDescriptors are left for files, the control plane, health checks, plugins and the ops port.
	reservedDescriptors = 128
	// calmTime is how long a shortage is reported after the last refusal.
	calmTime = 5 * time.Second
	// measureInterval is how often a new measurement of memory is looked for.
	measureInterval = 50 * time.Millisecond
)

func newAdmission(cfg Config, descriptorLimit int64) *admission {
	return &admission{
		maxClients: int64(cfg.MaxConnections), maxMemory: int64(cfg.MaxHeapMB) << 20, log: cfg.Logger,
		maxSockets: descriptorLimit - min(reservedDescriptors, descriptorLimit/4),
	}
}

func (a *admission) memoryInUse() int64 { return a.charged.Load() + a.unexplained.Load() }

func (a *admission) share(percent int64) int64 { return a.maxMemory / 100 * percent }

// lacksMemory returns memory if n more bytes would exceed a share of the limit.
func (a *admission) lacksMemory(n, percent int64) resource {
	if a.maxMemory > 0 && a.charged.Load()+n > a.share(leastShare) && a.memoryInUse()+n > a.share(percent) {
		return memory
	}
	return noShortage
}

// lacksSockets returns descriptors if n more sockets would exceed the limit.
func (a *admission) lacksSockets(n int64) resource {
	if a.maxSockets > 0 && a.clients.count.Load()+a.upstreams.Load()+n > a.maxSockets {
		return descriptors
	}
	return noShortage
}

// admit reports whether lacks finds no shortage, if need be after some idle connections were closed.
func (a *admission) admit(lacks func() resource) bool {
	const mostClosed = 8 // as many as make room for a request with a body
	for closed := 0; ; closed++ {
		r := lacks()
		if r == noShortage {
			return true
		}
		a.shed(r)
		if closed == mostClosed || !a.clients.closeIdlest() {
			return false
		}
	}
}

// admitClient reports whether there is room for another connection.
func (a *admission) admitClient() bool {
	return a.admit(func() resource {
		if a.maxClients > 0 && a.clients.count.Load() >= a.maxClients {
			return connections
		}
		// A share of the sockets stays free for the upstream connections of admitted clients.
		return max(a.lacksSockets(a.maxSockets/8), a.lacksMemory(connectionCost, connectionShare))
	})
}

// admitUpstream reports whether there is room for another connection to an upstream.
func (a *admission) admitUpstream() bool {
	return a.admit(func() resource { return a.lacksSockets(1) })
}

// admitMirror reports whether there are sockets to spare for a copy of a request.
func (a *admission) admitMirror() bool {
	if a.lacksSockets(a.maxSockets/2) != noShortage {
		a.shed(descriptors)
		return false
	}
	return true
}

// charge takes n bytes of memory if there is room. The caller subtracts them from charged later.
func (a *admission) charge(n int64) bool {
	if !a.admit(func() resource { return a.lacksMemory(n, requestShare) }) {
		return false
	}
	a.charged.Add(n)
	return true
}

// shed notes that a connection or a request was refused, or an idle connection closed.
func (a *admission) shed(r resource) {
	s := &a.shortages[r]
	s.total.Add(1)
	if s.since.Load() == nil && s.since.CompareAndSwap(nil, new(time.Now())) {
		a.log.Warn("overloaded", "resource", r.String(), "effect", r.advice())
	}
}

// failing returns the current shortages, for the control plane.
func (a *admission) failing() []*musterv1.FailingDependency {
	var all []*musterv1.FailingDependency
	for r := range resources {
		if since := a.shortages[r].since.Load(); since != nil {
			all = append(all, &musterv1.FailingDependency{Kind: wire.OverloadedGateway, Address: r.String(), Since: timestamppb.New(*since), Cause: r.advice()})
		}
	}
	return all
}

// run measures memory and ends shortages, until ctx ends. It calls relieve in each second in which memory or
// descriptors were short.
func (a *admission) run(ctx context.Context, relieve func()) {
	seconds, measures := time.NewTicker(time.Second), time.NewTicker(measureInterval)
	defer seconds.Stop()
	defer measures.Stop()
	if a.maxMemory == 0 {
		measures.Stop()
	}
	meter := memoryMeter{admission: a}
	var totals [resources]int64
	var last [resources]time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-measures.C:
			meter.read()
		case now := <-seconds.C:
			for r := range resources {
				if total := a.shortages[r].total.Load(); total != totals[r] {
					totals[r], last[r] = total, now
				} else if now.Sub(last[r]) >= calmTime && a.shortages[r].since.Swap(nil) != nil {
					a.log.Info("no longer overloaded", "resource", r.String())
				}
			}
			if last[memory].Equal(now) || last[descriptors].Equal(now) {
				relieve()
			}
			// Without traffic no collection would ever show that memory is free again.
			if now.Sub(last[memory]) < calmTime && now.Sub(meter.measured) > time.Second {
				runtime.GC()
			}
			meter.read()
		}
	}
}

// memoryMeter corrects the estimate of memory after each garbage collection.
type memoryMeter struct {
	*admission
	cycles   uint64
	measured time.Time
	before   int64 // charged at the previous call of read
}

func (m *memoryMeter) read() {
	samples := []runtimemetrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	runtimemetrics.Read(samples)
	charged := m.charged.Load()
	if cycles := samples[0].Value.Uint64(); cycles != m.cycles {
		m.cycles, m.measured = cycles, time.Now()
		used := int64(samples[1].Value.Uint64() + samples[2].Value.Uint64())
		m.unexplained.Store(max(0, used-min(m.before, charged))) // the collection lay between the two
	}
	m.before = charged
}
