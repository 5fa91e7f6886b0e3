package code

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/lua"
	"github.com/musterhq/muster/internal/luaapi"
)

// statusClientClosed is nginx's status of a request whose client has left before the response.
const statusClientClosed = 499

// execution is a program's run for one request. On Envoy each filter calls it from a goroutine of its own.
type execution struct {
	*program
	mu sync.Mutex
	// states has one for each scope, so that no code sees the ctx of another.
	states []*state
	// ended is set after a failure, and at the end. No more code runs then.
	ended bool

	// response has the headers that code has set for the response, and later the response itself.
	response luaapi.Response
	// forwarded is set once the request has passed the last place.
	forwarded bool
	// responding is set once response is the response itself.
	responding bool
	request    request
	body       bodyState
}

// state is the Lua state of one scope.
type state struct {
	*luaapi.Request
	scope  luaapi.Scope
	budget *budget
}

func newExecution(p *program, r *extension.Request) *execution {
	e := &execution{program: p, response: luaapi.Response{Header: http.Header{}}}
	e.body.surplus.share = p.share
	e.request = request{execution: e, began: time.Now(), target: r.URI()}
	return e
}

// stateOf returns the state of a scope's code.
func (e *execution) stateOf(scope luaapi.Scope) *state {
	for _, s := range e.states {
		if s.scope == scope {
			return s
		}
	}
	s := &state{Request: e.runtime.api().Begin(&e.request, scope, &e.response), scope: scope, budget: newBudget(e.share)}
	s.State().Bytes = byteSlice
	s.State().Refill = func(running *lua.State) {
		if err := s.budget.refill(e.request.ctx, running); err != nil {
			running.Abort(err)
		}
	}
	e.states = append(e.states, s)
	return s
}

// errEnded is the error of code that does not run because other code of the request has failed.
var errEnded = errors.New("the request's code has failed before")

// phaseRunner runs a phase of a plugin, and reports whether that has ended the phase for the others.
type phaseRunner func(*state, *luaapi.Plugin, luaapi.Phase) (bool, error)

// each runs the calls that match, until one returns true or fails. It reports a failure.
func (e *execution) each(ctx context.Context, matches func(codeconfig.Call) bool, run phaseRunner) (stopped bool, err error) {
	if e.ended {
		return false, errEnded
	}
	for _, call := range e.Calls {
		if !matches(call) {
			continue
		}
		u := e.uses[call.Use]
		var plugin *luaapi.Plugin
		if plugin, err = u.prepare(); err == nil {
			s := e.stateOf(u.Scope)
			e.request.ctx, e.request.call, e.request.use, e.request.budget = ctx, call, u, s.budget
			stopped, err = e.call(s, plugin, call.Phase, run)
		}
		e.runtime.report(u, call.Phase, err)
		if e.ended = err != nil; e.ended || stopped {
			return stopped, err
		}
	}
	return false, nil
}

// call runs a phase of a plugin with a new budget. Afterwards the state is charged only for what it holds.
func (e *execution) call(s *state, plugin *luaapi.Plugin, phase luaapi.Phase, run phaseRunner) (stopped bool, err error) {
	defer s.budget.pause()
	firstSteps := stepSlice
	if s.budget.patient = phase == luaapi.BodyFilter; s.budget.patient { // a slow response is better than a broken one
		firstSteps = min(stepSlice, stepsPerPart+stepsPerByte*e.body.partLength)
	}
	s.budget.begin(s.State(), firstSteps)
	if stopped, err = run(s, plugin, phase); err != nil || phase == luaapi.Log || len(e.Places) == 1 { // the state ends now
		return stopped, err
	}
	return stopped, s.budget.recount(s.Request)
}

func inPhase(phase luaapi.Phase) func(codeconfig.Call) bool {
	return func(c codeconfig.Call) bool { return c.Phase == phase }
}

// runAt runs the code of a place, and returns its answer or nil.
func (e *execution) runAt(ctx context.Context, r *extension.Request, place codeconfig.Place) *extension.Response {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.request.enter(r)
	responded, err := e.each(ctx, func(c codeconfig.Call) bool { return c.Place == place && codeconfig.BeforeUpstream(c.Phase) }, (*state).Run)
	e.request.leave()
	switch {
	case err != nil:
		return failureResponse(err)
	case !responded && e.request.readPath && r.HasReadings(): // code has effects, so it cannot run again for each reading
		return extension.Text(http.StatusBadRequest, "")
	case place == e.Places[0] && e.followsResponse():
		r.OnResponse(func(resp *extension.Response) { e.filterResponse(ctx, resp) })
	case !responded && len(e.response.Header) > 0:
		r.OnResponse(func(resp *extension.Response) {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.addHeaders(resp)
		})
	}
	if !responded {
		e.forwarded = place == codeconfig.AfterLimits
		if e.forwarded && e.followsResponse() && e.namesUpstreamHeaders() { // the filters in between may change them
			r.OnResponse(e.keepUpstreamHeader)
		}
		return nil
	}
	answer := &extension.Response{Status: e.response.Status, Header: e.response.Header, Body: e.response.Body}
	e.response = luaapi.Response{Header: http.Header{}}
	if len(answer.Body) > byteSlice { // a slow client keeps it in memory
		unsent := &reservation{share: e.share}
		r.OnDone(unsent.release)
		if err := unsent.resize(len(answer.Body)); err != nil {
			return failureResponse(err)
		}
	}
	return answer
}

// addHeaders gives a response the headers that code has set before it arrived. As in nginx, the response keeps its own.
func (e *execution) addHeaders(resp *extension.Response) {
	for name, values := range e.response.Header {
		if name != "Content-Type" || resp.Header[name] == nil {
			resp.Header[name] = append(values, resp.Header[name]...)
		}
	}
	e.response.Header = http.Header{}
}

func (e *execution) keepUpstreamHeader(resp *extension.Response) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.forwarded && e.request.upstreamHeader == nil {
		e.request.upstreamHeader = resp.Header.Clone()
	}
}

// filterResponse runs header_filter, and has body_filter see the body.
func (e *execution) filterResponse(ctx context.Context, resp *extension.Response) {
	e.keepUpstreamHeader(resp)
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ended { // this is the answer to that failure
		return
	}
	e.addHeaders(resp)
	e.response, e.responding = luaapi.Response{Status: resp.Status, Header: resp.Header}, true
	exited, err := e.each(ctx, inPhase(luaapi.HeaderFilter), (*state).Run)
	if err != nil {
		e.response.Status = failureResponse(err).Status
	}
	bodiless := e.response.Status != resp.Status &&
		(resp.Status == http.StatusSwitchingProtocols || e.response.Status == http.StatusNoContent || e.response.Status == http.StatusNotModified)
	resp.Status = e.response.Status
	switch {
	case err != nil || exited: // the code may be there to hide something
		clear(resp.Header)
		fallthrough
	case bodiless:
		resp.FilterBody(false, func([]byte, bool) ([]byte, error) { return nil, nil })
	case e.has(luaapi.BodyFilter):
		e.followBody(ctx, resp)
	}
	e.response.Header = resp.Header.Clone() // the data plane's from now on
}

// finish runs the log phase, and ends the execution.
func (e *execution) finish(ctx context.Context) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.responding {
		e.response, e.responding = luaapi.Response{Status: statusClientClosed, Header: http.Header{}}, true
	}
	_, _ = e.each(ctx, inPhase(luaapi.Log), (*state).Run) // each has reported a failure, and the response has been sent
	e.release()
}

// release frees the states. A response may still get the headers that code has set.
func (e *execution) release() {
	for _, s := range e.states {
		s.budget.release()
	}
	e.body.surplus.release()
	e.states, e.ended = nil, true
}
