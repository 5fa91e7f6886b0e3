package supervisor

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

type respondsWith int

func (status respondsWith) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: int(status), Header: http.Header{}, Body: http.NoBody}, nil
}

func TestFlush_OnlyWhileStatisticsAreWanted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var group atomic.Pointer[snapshot.Snapshot]
		var counts atomic.Bool
		var envoy sync.WaitGroup
		flushes, start := make(chan time.Duration, 100), time.Now()
		s := New(Config{FlushOnAdmin: true, Served: func() (*snapshot.Snapshot, bool) { return group.Load(), counts.Load() }})
		s.admin.transport = &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			flushes <- time.Since(start)
			envoy.Go(func() {
				defer server.Close()
				_, _ = http.ReadRequest(bufio.NewReader(server))
				_, _ = io.WriteString(server, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
			})
			return client, nil
		}}
		defer envoy.Wait()
		defer s.flushWhileWanted(t.Context())()
		route := func(filter string) func() {
			return func() {
				host := &routev3.VirtualHost{Name: "prometheus", Routes: []*routev3.Route{{TypedPerFilterConfig: map[string]*anypb.Any{filter: {}}}}}
				group.Store(with(t, group.Load(), wire.VirtualHostType, "host", host))
			}
		}
		scrapeWith := func(status int) func() {
			proxy := s.flushFirst(httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}, Transport: respondsWith(status)})
			return func() { proxy.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/stats", nil)) }
		}
		scrape := scrapeWith(http.StatusOK)
		for _, step := range []struct {
			name  string
			do    func()
			until time.Duration
			want  string
		}{
			{"no configuration", func() {}, 1, "[]"},
			{"a first scrape", scrape, 11, "[1s]"},
			{"no metrics", route("cors"), 21, "[]"},
			{"a watch", func() { counts.Store(true) }, 31, "[21.05s 26.05s]"},
			{"its end", func() { counts.Store(false) }, 51, "[31.05s]"},
			{"a scrape", scrape, 61, "[51s]"},
			{"metrics", route("prometheus"), 72, "[1m1.05s 1m6.05s 1m11.05s]"},
			{"a scrape takes the place of a flush", scrape, 81, "[1m17s]"},
			{"a refused scrape does not", scrapeWith(http.StatusBadRequest), 83, "[1m22s]"},
			{"their removal", route("cors"), 120, "[1m27s]"},
		} {
			step.do()
			time.Sleep(time.Until(start.Add(step.until * time.Second)))
			var got []time.Duration
			for len(flushes) > 0 {
				got = append(got, <-flushes)
			}
			if fmt.Sprint(got) != step.want {
				t.Errorf("%s: flushes at %v, want %s", step.name, got, step.want)
			}
		}
	})
}

func TestOverloaded_ReadsGaugesOnlyNearALimit(t *testing.T) {
	_, open := descriptors(os.Getpid())
	for _, c := range []struct {
		name           string
		connections    int
		memory         string
		wantsTheGauges bool
	}{
		{"far from both", 1 << 20, `{"heap_size": "209715200", "pageheap_unmapped": "157286400"}`, len(open) == 0},
		{"near the heap's", 1 << 20, `{"heap_size": "94371840", "pageheap_unmapped": "0"}`, true},
		{"near that of connections", 3, `{"heap_size": "1"}`, true},
		{"unknown use", 1 << 20, `?`, true},
	} {
		var read atomic.Bool
		s := withAdmin(t, Config{MaxConnections: c.connections, MaxHeapMB: 100}, func(w http.ResponseWriter, r *http.Request) {
			read.CompareAndSwap(false, slices.Contains(strings.Split(r.URL.Path, "/"), "stats"))
			fmt.Fprint(w, c.memory)
		})
		s.current = &process{pid: -1} // a wrapper script says nothing about Envoy
		s.checkOverload(t.Context())
		if read.Load() != c.wantsTheGauges {
			t.Errorf("%s: the gauges were read: %t", c.name, read.Load())
		}
	}
}
