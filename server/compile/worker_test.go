package compile_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
)

// allAtOnce is a compile.Parallel with a goroutine for each task, however many cores there are.
func allAtOnce(n int, task func(int)) {
	var others sync.WaitGroup
	defer others.Wait()
	for i := 1; i < n; i++ {
		others.Go(func() { task(i) })
	}
	task(0)
}

// mixedGroup returns n services with two routes each. Some have problems or warnings, share hosts and paths, or are too
// large to be prepared ahead.
func mixedGroup(r *rand.Rand, n int) string {
	pick := func(texts ...string) string { return texts[r.IntN(len(texts))] }
	plugins := func() string {
		return pick("{}", "{}", "{key-auth: {}}", "{cors: {}, limit-count: {count: 5, time_window: 60}}", "{api-breaker: {break_response_code: 503}}",
			"{ip-restriction: {whitelist: [bad]}}", "{uri-blocker: {block_rules: ['^/x+']}}", "{consumer-restriction: {type: route_id, whitelist: [r1-0, r99-1]}}",
			"{traffic-split: {rules: [{weighted_upstreams: [{upstream_id: u}, {upstream: {nodes: {'10.0.0.5:80': 1}}}]}]}}",
			"{opa: {host: 'http://10.1.0.9', policy: a, with_service: true}}", `{serverless-pre-function: {functions: ['return function() ngx.say("a") end']}}`)
	}
	var services, routes []string
	for i := range n {
		hosts := pick("", "a.test", "'*.test'", fmt.Sprintf("h%d.test", i), fmt.Sprintf("h%d.test", i))
		if i == 30 {
			hosts = repeated(400, fmt.Sprintf("h%d-#.test", i))
		}
		upstream := pick("upstream_id: u", "upstream: {nodes: {'10.0.0.1:80': 1}}", "upstream: {nodes: {'10.0.0.1:80': 1, 'a.test:80': 1}}", "upstream: {nodes: {'10.0.0.1:80': 0}}", "upstream: {type: odd, nodes: []}")
		services = append(services, fmt.Sprintf("- {id: s%d, hosts: [%s], %s, plugins: %s}", i, hosts, upstream, plugins()))
		for j := range 2 {
			routes = append(routes, fmt.Sprintf("- {id: r%d-%d, service_id: s%d, uris: [/p%d/*], status: %s, plugins: %s}", i, j, i, r.IntN(n), pick("1", "1", "1", "0"), plugins()))
		}
	}
	return "upstreams: [{id: u, nodes: {'10.0.0.2:80': 1}}]\nservices:\n" + strings.Join(services, "\n") + "\nroutes:\n" + strings.Join(routes, "\n")
}

func TestNextWithin_ParallelEqualsSerial(t *testing.T) {
	r := rand.New(rand.NewPCG(testseed.Value(), 0))
	st := newStore(t)
	serial, parallel := compile.Empty(), compile.EmptyWith(allAtOnce)
	// outcome is everything that a caller can learn.
	outcome := func(base *compile.Compiled, view state.View, changes []state.Change, limit uint64) (*compile.Compiled, []any) {
		next, delta, problems, err := base.NextWithin(t.Context(), view, changes, compile.Limit{Bytes: limit})
		if err != nil {
			return nil, []any{err.Error()}
		}
		return next, []any{next.Size(), next.DefaultLimit(), problems, next.Warnings(), next.Report(10000).String(), delta}
	}
	refusals := 0
	for _, n := range []int{140, 40, 150} { // each replaces objects of the one before
		view, changes := st.commitYAML(mixedGroup(r, n))
		compare := func(limit uint64) (a, b *compile.Compiled) {
			a, want := outcome(serial, view, changes, limit)
			b, got := outcome(parallel, view, changes, limit)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%d services within %d bytes:\nparallel %.2000s\nserial   %.2000s", n, limit, fmt.Sprint(got), fmt.Sprint(want))
			}
			if a == nil {
				refusals++
			}
			return a, b
		}
		a, b := compare(1 << 30)
		if a.Report(0).GetTotal() == 0 || len(a.Warnings()) == 0 {
			t.Fatal("the group has no faults or no warnings")
		}
		if serial.Size() == 0 { // otherwise the size before is allowed anyway
			for i := range uint64(12) {
				compare(1 + (i*a.Size()+r.Uint64N(a.Size()))/24)
			}
		}
		compare(a.Size() - 1)
		serial, parallel = a, b
	}
	if refusals < 10 {
		t.Errorf("only %d refusals were compared", refusals)
	}
}

// The refusal names the size of the costliest route so far, and so shows where in that route the transaction has ended.
func TestNextWithin_ParallelStopsInsideARoute(t *testing.T) {
	view, changes := newStore(t).commitYAML("upstreams: [{id: u, nodes: []}]\nroutes: [" + repeated(40, "{id: r#, upstream_id: u, uris: [/r#]}") +
		", {id: z, upstream_id: u, hosts: [" + repeated(20, "h#.test") + "], uris: [" + repeated(10, "/z#") + "]}]")
	for limit := uint64(100 << 10); limit < 300<<10; limit += 20 << 10 {
		_, _, _, want := compile.Empty().NextWithin(t.Context(), view, changes, compile.Limit{Bytes: limit})
		_, _, _, got := compile.EmptyWith(allAtOnce).NextWithin(t.Context(), view, changes, compile.Limit{Bytes: limit})
		if want == nil || fmt.Sprint(got) != want.Error() {
			t.Errorf("parallel: %v\nserial: %v", got, want)
		}
	}
}

func TestNextWithin_ParallelRefusalCostsLittleMore(t *testing.T) {
	view, changes := newStore(t).commitYAML(
		"services: [{id: s, hosts: [" + repeated(2000, "h#.test") + "], upstream: {nodes: {'10.0.0.1:80': 1}}}]\nroutes: [" + repeated(600, "{id: r#, service_id: s, uris: [/a#, /b#]}") + "]")
	cost := func(p compile.Parallel) uint64 {
		return allocated(func() {
			_, _, _, err := compile.EmptyWith(p).NextWithin(t.Context(), view, changes, compile.Limit{Bytes: 8 << 20})
			if _, refused := errors.AsType[*compile.SizeError](err); !refused {
				t.Errorf("got %v, want a refusal", err)
			}
		})
	}
	if serial, parallel := cost(nil), cost(allAtOnce); parallel > serial+16<<20 {
		t.Errorf("allocates %d bytes, and %d in parallel", serial, parallel)
	}
}

func TestNextWithin_ParallelEndsWithItsContext(t *testing.T) {
	view, changes := newStore(t).commit(shapes[1].group(300))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	rounds := 0
	_, _, _, err := compile.EmptyWith(func(n int, task func(int)) {
		if rounds++; rounds == 10 { // among the routes
			cancel()
		}
		allAtOnce(n, task)
	}).NextWithin(ctx, view, changes, compile.Limit{})
	if !errors.Is(err, context.Canceled) || rounds != 10 {
		t.Errorf("got %v after %d rounds", err, rounds)
	}
}
