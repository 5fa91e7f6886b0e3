package code

import (
	"context"
	"crypto/rand"
	"net/http"
	"os"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/internal/outbound"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/luaapi"
)

// Runtime is what all code of a data plane shares.
type Runtime struct {
	host        *extension.Host
	api         func() *luaapi.API // built at the first use, so that a data plane without code pays nothing
	capacity    *capacity
	connections *outbound.Pool
	failures    *prometheus.CounterVec
	dropped     *droppedLines
	machine     string
	versionKey  string
	// loading lets one source be parsed at a time: a parse can take hundreds of times the source's size.
	loading sync.Mutex
	// open has the *execution of each request whose code runs at several places, by the name in its state header.
	open sync.Map
}

// New returns the runtime of a host.
func New(host *extension.Host) *Runtime {
	rt := &Runtime{
		host: host, api: sync.OnceValue(luaapi.New), capacity: newCapacity(host.LargeBodies().Memory()), connections: outbound.NewPool(),
		dropped: newDroppedLines(), versionKey: rand.Text(),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_lua_failures_total", Help: "Requests in which Lua code failed, by reason: error, steps, memory, depth or overload.",
		}, []string{"reason"}),
	}
	rt.connections.DisableCompression() // as in lua-resty-http
	rt.machine, _ = os.Hostname()       // or $hostname has no value
	for _, reason := range []string{reasonError, reasonSteps, reasonMemory, reasonDepth, reasonOverload} {
		rt.failures.WithLabelValues(reason) // starts at 0, so that an alert sees the first increase
	}
	host.Metrics.MustRegister(rt.failures)
	return rt
}

// First returns the plugins that hold the configurations, and the steps that precede all other steps of their calls.
func (rt *Runtime) First() []extension.Plugin {
	return []extension.Plugin{
		{Name: codeconfig.Sources, New: rt.newSource, Run: func(ctx context.Context) { rt.dropped.report(ctx, rt.host.Logger) }},
		{Name: codeconfig.Programs, New: rt.newProgram, Run: rt.connections.Run},
		rt.At(codeconfig.BeforeAuthentication), rt.At(codeconfig.AfterAuthentication),
		rt.At(codeconfig.BeforeRestrictions), rt.At(codeconfig.AfterRestrictions),
	}
}

// At returns the plugin whose step runs a program's code at a place.
func (rt *Runtime) At(place codeconfig.Place) extension.Plugin {
	return extension.Plugin{Name: string(place), Step: func(id string) extension.Step {
		if p, found := rt.host.Recent(codeconfig.Programs, id).(*program); found {
			return step{p, place}
		}
		return nil
	}}
}

// step is a program at a place.
type step struct {
	program *program
	place   codeconfig.Place
}

// Request implements extension.Step.
func (s step) Request(ctx context.Context, r *extension.Request) *extension.Response {
	p := s.program
	if s.place != p.Places[0] {
		// The execution has the program with which the request began, although a newer one may have its id by now.
		if e, found := p.runtime.open.Load(r.Header.Get(p.StateHeader())); found {
			return e.(*execution).runAt(ctx, r, s.place)
		}
		return extension.Text(http.StatusServiceUnavailable, "") // the first call has ended, or went to another agent
	}
	e := newExecution(p, r)
	if len(p.Places) == 1 {
		defer e.release()
		return e.runAt(ctx, r, s.place)
	}
	name := rand.Text()
	p.runtime.open.Store(name, e)
	r.Header.Set(p.StateHeader(), name)
	atEnd := r.OnResponded
	if p.has(luaapi.BodyFilter) || p.has(luaapi.Log) {
		atEnd = r.OnDone
	}
	atEnd(func() {
		p.runtime.open.Delete(name)
		e.finish(context.WithoutCancel(ctx))
	})
	return e.runAt(ctx, r, s.place)
}

// Path returns the plugin whose step gives the upstream the path that code has chosen.
func Path() extension.Plugin {
	return extension.Plugin{Name: codeconfig.PathStep, Step: func(string) extension.Step { return pathStep{} }}
}

type pathStep struct{}

// Request implements extension.Step.
func (pathStep) Request(_ context.Context, r *extension.Request) *extension.Response {
	if path := r.Header.Get(codeconfig.PathHeader); path != "" {
		r.Path = path
	}
	return nil
}
