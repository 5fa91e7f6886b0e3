package compile_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/testmode"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
)

// The size is at least that of the xDS resources, and a limit refuses exactly what exceeds it.
func TestNextWithin_AgreesWithTheResult(t *testing.T) {
	checkWorlds(t, func(t *testing.T, rt *rapid.T, w *world) {
		for range rapid.IntRange(1, 4).Draw(rt, "steps") {
			before := w.compiled
			view, changes := w.change(rt, t)
			w.step(rt, view, changes)
			size, encoded := w.compiled.Size(), 0
			for _, r := range w.client {
				encoded += len(r.Body)
			}
			if size < uint64(encoded) || size > 3*uint64(encoded)+uint64(view.Len())<<14 {
				rt.Fatalf("size %d for %d objects that compile to %d bytes", size, view.Len(), encoded)
			}
			within, _, _, err := before.NextWithin(t.Context(), view, changes, compile.Limit{Bytes: size})
			if err != nil || within.Size() != size {
				rt.Fatalf("at a limit of its size %d: %v", size, err)
			}
			_, _, _, err = before.NextWithin(t.Context(), view, changes, compile.Limit{Bytes: size - 1})
			if grows := size > before.Size(); grows != (err != nil) {
				rt.Fatalf("from %d to %d, above the limit: %v", before.Size(), size, err)
			}
		}
	})
}

// repeated joins n copies of a text, in which # stands for the number of the copy.
func repeated(n int, text string) string {
	all := make([]string, n)
	for i := range all {
		all[i] = strings.ReplaceAll(text, "#", fmt.Sprint(i))
	}
	return strings.Join(all, ", ")
}

// commitYAML commits a file without validating it.
func (s *store) commitYAML(text string) (state.View, []state.Change) {
	s.t.Helper()
	decoded, problems := resource.DecodeFile("test.yaml", []byte(text))
	if problems, _ = problems.Warnings(); len(problems) > 0 {
		s.t.Fatal(problems)
	}
	return s.commit(decoded.Resources)
}

func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Each file would compile to some 100 MB or more.
func TestNextWithin_StopsEveryMultiplicationEarly(t *testing.T) {
	testmode.SkipIfShort(t)
	const limit, up = 4 << 20, `upstream: {nodes: {"10.0.0.1:80": 1}}`
	long := strings.Repeat("x", 4000)
	headers := `{response-rewrite: {headers: {set: {` + repeated(50, "h#: "+long) + `}}}}`
	ranges := repeated(250, "10.0.0.#") + ", " + repeated(9000, `"2001:db8::#"`)
	nodes := `nodes: {` + repeated(5000, `"n#.example.org:80": 1`) + `}`
	routes := func(n int, fields string) string {
		return `routes: [` + repeated(n, `{id: r#, name: r#, uris: [/r#/*], `+fields+`}`) + `]`
	}
	ssls := func(n int) string { return `ssls: [` + repeated(n, `{id: c#, snis: [c#.test], cert: c, key: k}`) + `]` }
	nested := make([]string, 60)
	for i := range nested {
		nested[i] = fmt.Sprintf(`{id: w%d, snis: ["*.%stest"], cert: c, key: k, client: {ca: c}}`, i, strings.Repeat("a.", i))
	}
	for _, c := range []struct {
		name, file, blamed string
		proxyless          bool
	}{
		{name: "hosts and routes", blamed: "service/s (500 hosts, 500 routes, ",
			file: `services: [{id: s, name: s, ` + up + `, hosts: [` + repeated(500, "h#.test") + `], ` + routes(500, "") + `}]`},
		{name: "hosts and URIs", blamed: "route/r (500 hosts, 500 URIs, ",
			file: `routes: [{id: r, ` + up + `, hosts: [` + repeated(500, "h#.test") + `], uris: [` + repeated(500, "/u#") + `]}]`},
		{name: "wildcard hosts and plugins", blamed: "route/r",
			file: `routes: [{id: r, ` + up + `, uris: [/], hosts: [` + repeated(600, `"*.h#.test"`) + `], plugins: ` + headers + `}]`},
		{name: "a route without a host in all hosts", blamed: "route/all",
			file: `routes: [{id: all, ` + up + `, uris: [/*], plugins: ` + headers + `}, {id: r, ` + up + `, uris: [/], methods: [GET], hosts: [` + repeated(600, "h#.test") + `]}]`},
		{name: "a route in all paths below it", blamed: "route/all",
			file: `routes: [{id: all, ` + up + `, hosts: [h.test], uris: [/*], plugins: ` + headers + `}, {id: r, ` + up + `, hosts: [h.test], uris: [` + repeated(600, "/u#") + `]}]`},
		{name: "plugins of a service", blamed: "service/s",
			file: `services: [{id: s, name: s, ` + up + `, plugins: ` + headers + `, ` + routes(600, "") + `}]`},
		{name: "a plugin config", blamed: "route/r",
			file: `plugin_configs: [{id: p, plugins: ` + headers + "}]\n" + routes(600, up+", plugin_config_id: p")},
		{name: "an upstream in routes with a timeout", blamed: "route/r",
			file: `upstreams: [{id: u, ` + nodes + "}]\n" + routes(800, "upstream_id: u, timeout: {connect: 1}")},
		{name: "matches and shares of a split", blamed: "route/r",
			file: `routes: [{id: r, ` + up + `, uris: [` + repeated(50, "/u#") + `], plugins: {traffic-split: {rules: [{match: [` + repeated(500, `{vars: [[arg_a, "==", "#"]]}`) +
				`], weighted_upstreams: [` + repeated(20, "{weight: 1}") + `]}]}}}]`},
		{name: "ssls and listeners", blamed: "listener/l",
			file: ssls(100) + "\nlisteners: [" + repeated(100, `{id: l#, protocol: https, port: 10000, address: "10.0.0.#"}`) + `]`},
		{name: "ssls and trusted proxies", blamed: "listener/https",
			file: ssls(600) + "\nsettings: {trusted_proxies: {addresses: [" + ranges + `]}}`},
		{name: "names below wildcards with client certificates", blamed: "ssl/",
			file: `ssls: [` + strings.Join(nested, ", ") + `, {id: c, cert: c, key: k, snis: [` + repeated(5000, "c#."+strings.Repeat("a.", 60)+"test") + `]}]`},
		{name: "loggers and their format", blamed: "plugin_metadata/file-logger",
			file: `plugin_metadata: {file-logger: {log_format: {` + repeated(100, "f#: "+long[:1000]) + "}}}\n" + routes(600, up+", plugins: {file-logger: {path: r#.log}}")},
		{name: "plugins of a stream service", blamed: "stream_route/r",
			file: `services: [{id: s, name: s, type: stream, upstream: {scheme: tcp, nodes: {"10.0.0.1:80": 1}}, plugins: {ip-restriction: {whitelist: [` + repeated(1000, `"2001:db8::#"`) +
				`]}}, stream_routes: [` + repeated(4000, `{id: r#, name: r#, server_port: 10000, remote_addr: "2001:db8::#"}`) + `]}]`},
		{name: "a shared upstream for gRPC clients", blamed: "service/s", proxyless: true,
			file: `upstreams: [{id: u, ` + nodes + "}]\nservices: [{id: s, name: s, " + routes(200, "upstream_id: u") + `}]`},
	} {
		t.Run(c.name, func(t *testing.T) {
			view, changes := newStore(t).commitYAML(c.file)
			var err error
			var problems resource.Problems
			bytes := allocated(func() {
				if c.proxyless {
					_, _, err = compile.EmptyProxyless().NextWithin(t.Context(), view, changes, compile.Limit{Bytes: limit})
				} else {
					_, _, problems, err = compile.Empty().NextWithin(t.Context(), view, changes, compile.Limit{Bytes: limit})
				}
			})
			var size *compile.SizeError
			if !errors.As(err, &size) || size.Limit != limit || !strings.Contains(err.Error(), c.blamed) {
				t.Errorf("got %v, want a refusal that names %s; problems: %.300v", err, c.blamed, problems.Error())
			}
			t.Logf("%d MB allocated: %v", bytes>>20, err)
			if bytes > 30*limit {
				t.Errorf("%d MB were allocated", bytes>>20)
			}
		})
	}
}

func TestSize_CountsEachCopyOfASecret(t *testing.T) {
	const ref, copies, length = "$env://KEY", 100, 50_000
	cmd := &musterv1.CommitCommand{Group: "g", Secrets: map[string]string{ref: strings.Repeat("k", length)}}
	for i := range copies {
		c := &musterv1.Consumer{Username: fmt.Sprint("c", i), Plugins: map[string]*structpb.Struct{"key-auth": object(t, map[string]any{"key": ref})}}
		cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: c}}}})
	}
	s := newStore(t)
	s.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: cmd}})
	c, _, _ := compile.Full(s.group().View())
	if c.Size() < copies*length || c.DefaultLimit() > compile.Empty().DefaultLimit()+copies*length/2 {
		t.Errorf("size %d, default limit %d: secrets must count in the size only", c.Size(), c.DefaultLimit())
	}
}

func TestDefaultLimit_CountsJSONValuesAsTheyAreInMemory(t *testing.T) {
	testmode.SkipIfShort(t)
	for _, c := range []struct {
		name    string
		value   any
		refused bool
	}{
		{"empty arrays", []any{}, true},
		{"addresses", "10.0.0.1", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			metadata := object(t, map[string]any{"list": slices.Repeat([]any{c.value}, 20_000)})
			var group []*musterv1.Resource
			for i := range 80 {
				u := &musterv1.Upstream{Id: fmt.Sprint("u", i), Nodes: []*musterv1.Node{{Host: "10.0.0.1", Port: 80, Metadata: metadata}}}
				group = append(group, &musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: u}})
			}
			view, changes := newStore(t).commit(group)
			_, _, _, err := compile.Empty().NextWithin(t.Context(), view, changes, compile.Limit{})
			if (err != nil) != c.refused || (c.refused && !strings.Contains(err.Error(), " (1.9 MiB or more)")) {
				t.Errorf("got %v, want a refusal that names the objects: %t", err, c.refused)
			}
		})
	}
}

// Servers build that form for any Envoy that asks, so a tenant could get around its quota with it.
func TestNextWithin_CountsTheListenerForOlderBootstraps(t *testing.T) {
	s := newStore(t)
	before, _, _ := compile.Full(s.group().View())
	view, changes := s.commitYAML(manySsls(200))
	expanded, err := compile.HTTPSForEnvoy(httpsAfter(t, manySsls(200))[0])
	if err != nil {
		t.Fatal(err)
	}
	if _, _, _, err := before.NextWithin(t.Context(), view, changes, compile.Limit{Bytes: uint64(len(expanded))}); err == nil {
		t.Errorf("a quota of %d bytes admits a listener of that size", len(expanded))
	}
}

// Small groups are extrapolated to the documented capacity.
func TestDefaultLimit_AdmitsOrdinaryGroups(t *testing.T) {
	const n = 200
	groups := map[string][]*musterv1.Resource{}
	for _, s := range shapes {
		groups[s.name] = s.group(n)
	}
	for i := range n {
		groups["consumers"] = append(groups["consumers"], consumer(t, fmt.Sprint("c", i)))
		groups["ssls"] = append(groups["ssls"], certificate(fmt.Sprint("c", i), strings.Repeat("c", 1200)))
	}
	empty, _, _ := compile.Full(state.View{})
	for name, group := range groups {
		view, _ := newStore(t).commit(group)
		c, _, problems := compile.Full(view)
		objects := map[bool]uint64{false: 400_000, true: 5_000}[name == "ssls"]
		scaled := func(got, base uint64) uint64 { return base + (got-base)/uint64(view.Len())*objects }
		size, limit := scaled(c.Size(), empty.Size()), min(2<<30, scaled(c.DefaultLimit(), empty.DefaultLimit()))
		t.Logf("%d objects of %s: %d of %d MiB", objects, name, size>>20, limit>>20)
		if len(problems) > 0 || size > limit {
			t.Errorf("%s do not fit; problems: %v", name, problems)
		}
	}
}

func TestNextWithin_EndsWithItsContext(t *testing.T) {
	view, changes := newStore(t).commit(shapes[0].group(3))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, _, _, err := compile.Empty().NextWithin(ctx, view, changes, compile.Limit{}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
