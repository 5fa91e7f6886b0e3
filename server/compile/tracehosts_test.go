package compile_test

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/routing"
	"github.com/musterhq/muster/internal/testseed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestTrace_MatchesAsWithAllVirtualHosts(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Value(), 0))
	pick := func(from ...string) string { return from[random.IntN(len(from))] }
	sameRoute := func(a, b routing.Route) bool { return proto.Equal(a.Route, b.Route) }
	for range 12 {
		file := pick("", "settings: {keep_escaped_slashes: true}\n", "global_rules: {redirect: {http_to_https: true}}\n") + "routes:\n"
		for id := range 20 {
			file += fmt.Sprintf("- {id: r%d, uri: %q, priority: %d, upstream: {nodes: []}, %s%s}\n", id,
				pick("/", "/*", "/x", "/x/", "/x*", "/x/*", "/x/y", "/x/y/*", "/x/:id", "/:any/y", "/X/*", "/x;v=1/y", "/u/@me", "/é/*", "/x%2Fy"), random.IntN(3),
				pick("", "", "host: '*.a.test', ", "host: '*.test', ", "host: '*', ", "hosts: [a.test, '*.b.a.test'], "), pick("", "methods: [POST]"))
		}
		view, _ := compiledWith(t, file, nil)
		compiled, delta, _ := compile.Full(view)
		all := func(string) iter.Seq2[string, []byte] {
			return func(yield func(string, []byte) bool) {
				for _, r := range delta.Upsert {
					if r.TypeURL == wire.VirtualHostType && !yield(r.Name, r.Body) {
						return
					}
				}
			}
		}
		for range 60 {
			url := "http://" + pick("a.test", "A.test.", "b.a.test:8080", "c.b.a.test", "test", "other.example", "[::1]") +
				pick("/", "/x", "/x/", "/xy", "/X/y", "/x/y", "/x/y/z", "/x//y", "//x/y", "/x;v=1/y", "/x;a/y", "/x/..;/y", "/%78/y", "/x%2Fy", "/u/@me", "/u/%40me", "/%C3%A9/a", "/q/y")
			req, err := routing.Parse(&musterv1.TraceRequestRequest{Url: url, Method: pick("GET", "POST")})
			if err != nil {
				t.Fatal(err)
			}
			_, err = compiled.Trace(view, req, func(cfg routing.Config, req routing.Request) (routing.Match, error) {
				got, err := gateway.MatchRequest(cfg, req)
				cfg.VirtualHosts = all
				want, _ := gateway.MatchRequest(cfg, req)
				if got.VirtualHost != want.VirtualHost || got.AmbiguousSlashes != want.AmbiguousSlashes || !slices.EqualFunc(got.Routes, want.Routes, sameRoute) {
					t.Fatalf("%s %s: got %+v, want %+v, with\n%s", req.Method, url, got, want, file)
				}
				return got, err
			})
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestTrace_ReadsOnlyTheRoutesNearARequest(t *testing.T) {
	req, err := routing.Parse(&musterv1.TraceRequestRequest{Url: "http://h1.test/p1/a"})
	if err != nil {
		t.Fatal(err)
	}
	for _, host := range []string{"", "host: '*.test', ", "host: h1.test, ", "host: h#.test, "} {
		var read [2]int
		for i, size := range []int{10, 100} {
			file := "routes:\n"
			for id := range size {
				file += strings.ReplaceAll("- {id: r#, "+host+"uri: /p#/*, upstream: {nodes: []}}\n", "#", fmt.Sprint(id))
			}
			view, compiled := compiledWith(t, file, nil)
			trace, err := compiled.Trace(view, req, func(cfg routing.Config, req routing.Request) (routing.Match, error) {
				for _, body := range cfg.VirtualHosts("h1.test/p1/a") {
					read[i] += len(body)
				}
				return gateway.MatchRequest(cfg, req)
			})
			if err != nil || trace.GetRoute().GetId() != "r1" {
				t.Fatalf("with %q: got %v, %v", host, trace, err)
			}
		}
		if read[0] != read[1] {
			t.Errorf("with %q the matcher gets %d bytes among 10 routes, and %d among 100", host, read[0], read[1])
		}
	}
}
