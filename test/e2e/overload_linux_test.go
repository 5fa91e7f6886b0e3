//go:build e2e

package e2e

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/control"
)

const (
	cappedMemory = 256 << 20
	cappedFiles  = 8192
	// cappedConnections is the default of --max-connections with cappedFiles.
	cappedConnections = 3584
	recoveryTime      = 10 * time.Second
	// earlyRequests are admitted before each phase, and wait at the node until its end.
	earlyRequests = 10
)

const overloadRoutes = `routes:
- {id: plain, uri: /*, upstream_id: node}
- {id: limited, uri: /limited, upstream_id: node, plugins: {client-control: {max_body_size: 10000000}}}
- {id: validated, uri: /validated, upstream_id: node, plugins: {request-validation: {body_schema: {type: array}}}}
upstreams:
- {id: node, retries: 0, nodes: {%q: 1}}
`

// overloadPhase offers about ten times the load that fits.
type overloadPhase struct {
	name string
	// lacks matches the resource that the gateway must report. It is empty if the load may fit.
	lacks string
	// serves is set if some of the load must succeed.
	serves bool
	load   func(*testing.T, *flood)
}

func overloadPhases() []overloadPhase {
	get := func(path string) []byte { return []byte("GET " + path + " HTTP/1.1\r\nHost: a.test\r\n\r\n") }
	upload := func(path string, size int) []byte {
		objects := strings.Repeat(`{"a":{}},`, 30_000) // decoded, they take 12 MB
		body := fmt.Sprintf("[%s%q]", objects, strings.Repeat("x", size-len(objects)))
		return fmt.Appendf(nil, "POST %s HTTP/1.1\r\nHost: a.test\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n", path, len(body), body)
	}
	return []overloadPhase{
		{"idle connections", "connections", false, func(t *testing.T, f *flood) { f.linger(t, 10*cappedConnections, nil) }},
		{"unfinished heads", "memory|connections", false, func(t *testing.T, f *flood) {
			f.linger(t, 10_000, []byte("GET / HTTP/1.1\r\nHost: a.test\r\nCookie: "+strings.Repeat("x", 56<<10)))
		}},
		{"streams of HTTP/2", "memory|descriptors", true, func(t *testing.T, f *flood) { f.streams(t, 200, 100, "GET", "/held", nil) }},
		{"stalled uploads over HTTP/2", "memory", true, func(t *testing.T, f *flood) { f.streams(t, 300, 6, "PUT", "/stalled", make([]byte, 2<<20)) }},
		{"a node that hangs", "memory|connections", true, func(t *testing.T, f *flood) { f.request(t, 14_000, get("/held")) }},
		{"uploads with client-control", "bodies", true, func(t *testing.T, f *flood) { f.request(t, 60, upload("/limited", 9e6)) }},
		{"uploads too large for request-validation", "", false, func(t *testing.T, f *flood) { f.request(t, 500, upload("/validated", 9e6)) }},
		{"uploads with request-validation", "bodies|memory", true, func(t *testing.T, f *flood) { f.request(t, 500, upload("/validated", 1e6)) }},
		{"refused uploads that go on", "memory|connections", false, func(t *testing.T, f *flood) {
			f.connect(t, 3*cappedConnections, f.gateway.HTTP, func(conn net.Conn) {
				_, err := io.WriteString(conn, "POST /limited HTTP/1.1\r\nHost: a.test\r\nContent-Length: 1000000000\r\n\r\n")
				for err == nil && sleep.For(f.ctx, time.Second) {
					_, err = io.WriteString(conn, "x")
				}
			})
		}},
		{"downloads that are not read", "memory|connections", false, func(t *testing.T, f *flood) {
			f.connect(t, 5000, f.gateway.HTTP, func(conn net.Conn) { // these clients cannot see a refusal, so each keeps a descriptor
				_, _ = conn.Write(get("/download"))
				<-f.ctx.Done()
			})
		}},
		{"descriptors", "descriptors", false, func(t *testing.T, f *flood) {
			limit := func(files uint64) {
				if err := unix.Prlimit(f.gateway.Pid(), unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: files, Max: cappedFiles}, nil); err != nil {
					t.Error(err)
				}
			}
			limit(256)
			f.clients.Go(func() { <-f.ctx.Done(); limit(cappedFiles) })
			f.linger(t, 2560, nil)
		}},
	}
}

// The test is not parallel, because it takes both processors and most of the descriptors.
func TestOverload_GatewaySurvivesAndRecovers(t *testing.T) {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil || files.Cur < 2*cappedFiles {
		t.Skipf("needs %d open files", 2*cappedFiles)
	}
	cgroup, s := memoryCgroup(t, cappedMemory), newSite(t, 0)
	var current atomic.Pointer[flood]
	revision, err := s.sync(t.Context(), "default", sslsNamed(t, "a")+fmt.Sprintf(overloadRoutes, startFloodedNode(t, &current)))
	if err != nil {
		t.Fatal(err)
	}
	g := s.startCappedGateway(t, cgroup)
	if err := errors.Join(s.wait(t.Context(), "default", revision, 1), eventually(t.Context(), ackTimeout, func() error { return servesNormally(t.Context(), g) })); err != nil {
		t.Fatal(err)
	}
	for _, phase := range overloadPhases() {
		if !t.Run(phase.name, func(t *testing.T) { s.overload(t, g, &current, phase) }) {
			t.Fatalf("the gateway said:\n%s", tailOf(g.Output(), 4000))
		}
	}
	if err := eventually(t.Context(), ackTimeout, func() error { return s.prints(t.Context(), "reached the limit", false, "dp", "status") }); err != nil {
		t.Error(err)
	}
}

// startCappedGateway starts a gateway that has to find its limits by itself.
func (s *site) startCappedGateway(t *testing.T, cgroup string) *control.Gateway {
	t.Helper()
	capped := control.Dev{API: s.API, Config: control.DevConfig{DataDir: s.Config.DataDir, Binary: filepath.Join(t.TempDir(), "capped")}}
	script := fmt.Sprintf("#!/bin/sh\necho $$ >'%s/cgroup.procs' && ulimit -n %d && exec '%s' \"$@\" >/dev/null\n", cgroup, cappedFiles, muster)
	if err := os.WriteFile(capped.Config.Binary, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	g, err := capped.StartGateway("default", "capped")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Kill)
	return g
}

func (s *site) overload(t *testing.T, g *control.Gateway, current *atomic.Pointer[flood], phase overloadPhase) {
	t.Helper()
	ctx, leave := context.WithCancel(t.Context())
	f := &flood{ctx: ctx, gateway: g, release: make(chan struct{}), statuses: map[int]int{}}
	current.Store(f)
	defer f.clients.Wait()
	defer leave()
	await := func(what string, timeout time.Duration, try func() error) {
		t.Helper()
		if err := eventually(t.Context(), timeout, func() error {
			select {
			case <-g.Exited():
				t.Fatal("the gateway was killed")
			default:
			}
			return try()
		}); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	settled := func(held func() int64) func() error {
		return func() error {
			if statuses, ended := f.outcomes(); ended+held() < f.sent.Load() {
				return fmt.Errorf("of %d requests, the node got %d, and these have ended: %v", f.sent.Load(), f.arrived.Load(), statuses)
			}
			return nil
		}
	}
	f.request(t, earlyRequests, []byte("GET /held HTTP/1.1\r\nHost: a.test\r\n\r\n"))
	await("before the load", ackTimeout, settled(f.arrived.Load))
	shedBefore := shedBy(t, g, phase.lacks)
	stopProbes := probeReadiness(t, g)
	defer stopProbes()

	phase.load(t, f)
	if phase.lacks != "" {
		await("the overload is not reported", ackTimeout, func() error {
			reached := "reached the limit on (" + phase.lacks + ")"
			switch {
			case shedBy(t, g, phase.lacks) == shedBefore:
				return errors.New("muster_gateway_shed_total has not risen")
			case !regexp.MustCompile("(WARN|ERROR).*(" + phase.lacks + ")").MatchString(g.Output()):
				return errors.New("the log has no warning")
			}
			return errors.Join(s.prints(ctx, reached, true, "dp", "status"), s.prints(ctx, reached, true, "doctor"))
		})
	}
	await("requests are neither admitted nor refused", ackTimeout, settled(f.arrived.Load))

	close(f.release)
	await("admitted requests do not end", ackTimeout, settled(func() int64 { return 0 }))
	statuses, _ := f.outcomes()
	if admitted := int(f.arrived.Load()); statuses[http.StatusOK] != admitted || admitted < earlyRequests || (phase.serves && admitted == earlyRequests) {
		t.Errorf("the node got %d requests, %d of them before the load; the responses are %v", admitted, earlyRequests, statuses)
	}
	leave()
	left := time.Now()
	await("it does not recover", recoveryTime, func() error { return servesNormally(t.Context(), g) })
	t.Logf("responses %v; normal after %v", statuses, time.Since(left).Round(time.Millisecond))
}

// shedBy returns how often the gateway has shed load for lack of the resources, which are separated by bars.
func shedBy(t *testing.T, g *control.Gateway, resources string) (total float64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), ackTimeout)
	defer cancel()
	for resource := range strings.SplitSeq(resources, "|") {
		n, err := behaviour.Metrics(ctx, "http://"+g.Status+"/metrics", fmt.Sprintf("muster_gateway_shed_total{resource=%q}", resource))
		if err != nil {
			t.Fatal(err)
		}
		total += n[0]
	}
	return total
}

// prints returns an error unless the output of a command matches a pattern, or does not.
func (s *site) prints(ctx context.Context, pattern string, matches bool, args ...string) error {
	out, _, err := s.CLIOutputs(ctx, "", args...) // doctor fails if it has findings
	if out == "" || regexp.MustCompile(pattern).MatchString(out) != matches {
		sleep.For(ctx, 200*time.Millisecond) // each try starts a process
		return errors.Join(fmt.Errorf("muster %s prints:\n%s", strings.Join(args, " "), out), err)
	}
	return nil
}

// probeReadiness fails the test if /readyz fails before stop is called.
func probeReadiness(t *testing.T, g *control.Gateway) (stop func()) {
	t.Helper()
	probing, cancel := context.WithCancel(t.Context())
	var prober sync.WaitGroup
	prober.Go(func() {
		for sleep.For(probing, 100*time.Millisecond) {
			if err := succeedsAtOnce(t.Context(), http.MethodGet, "http://"+g.Status+"/readyz", nil); err != nil {
				t.Errorf("readiness: %v", err)
				return
			}
		}
	})
	return func() { cancel(); prober.Wait() }
}

// servesNormally sends some requests and an upload of unknown length.
func servesNormally(ctx context.Context, g *control.Gateway) error {
	for range 20 {
		if err := succeedsAtOnce(ctx, http.MethodGet, "http://"+g.HTTP+"/?quick", nil); err != nil {
			return err
		}
	}
	return succeedsAtOnce(ctx, http.MethodPost, "http://"+g.HTTP+"/limited?quick", io.MultiReader(bytes.NewReader(make([]byte, 9e6))))
}

// succeedsAtOnce sends one request on a new connection, and wants the status 200.
func succeedsAtOnce(ctx context.Context, method, url string, body io.Reader) error {
	req, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: recoveryTime}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, url, resp.Status)
	}
	return nil
}
