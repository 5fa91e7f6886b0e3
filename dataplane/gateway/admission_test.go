package gateway

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/testwait"
	"github.com/musterhq/muster/wire"
)

// limitedLab is newLab with limits.
func limitedLab(t *testing.T, limit func(*admission), resources ...named) *lab {
	t.Helper()
	l := bareLab(t)
	limit(l.gw.admission)
	l.apply(append([]named{res("http", httpListener()), res("muster", routeConfiguration())}, resources...)...)
	l.base = "http://" + l.gw.Addr("http").String()
	return l
}

// ask sends a request and returns the status of the response.
func (w *rawConn) ask(request string) int {
	w.t.Helper()
	w.send(request)
	return w.answer().status
}

// refused wants the connection to end without a response. A reset counts.
func (w *rawConn) refused() {
	w.t.Helper()
	if rest, err := io.ReadAll(w.Reader); len(rest) > 0 || (err != nil && !strings.Contains(err.Error(), "reset")) {
		w.t.Errorf("the connection is not closed: %q %v", rest, err)
	}
}

// age makes a connection look as if it had been idle for some time.
func (l *lab) age(w *rawConn, d time.Duration) {
	l.Helper()
	testwait.Until(l, "the connection is idle", func() bool {
		l.gw.admission.clients.mu.Lock()
		defer l.gw.admission.clients.mu.Unlock()
		for c := range l.gw.admission.clients.all {
			if c.RemoteAddr().String() == w.LocalAddr().String() && c.idleFor() > 0 {
				c.idleSince.Add(-int64(d))
				c.lastRead.Add(-int64(d))
				return true
			}
		}
		return false
	})
}

// metric returns a sample of the gateway's metrics, -1 if there is none. labels are values, in the order of their names.
func (l *lab) metric(name string, labels ...string) float64 {
	l.Helper()
	families, err := l.gw.gatherMetrics()
	if err != nil {
		l.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			var values []string
			for _, label := range m.GetLabel() {
				values = append(values, label.GetValue())
			}
			if f.GetName() == "muster_gateway_"+name && slices.Equal(values, labels) {
				return m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	return -1
}

func (l *lab) wantShortage(r resource) {
	l.Helper()
	failing := l.gw.admission.failing()
	if len(failing) != 1 || failing[0].GetAddress() != r.String() || l.metric("overloaded", r.String()) != 1 || l.metric("shed_total", r.String()) < 1 {
		l.Errorf("want a shortage of %s, got %v", r, failing)
	}
}

// wantNothingCharged waits until all that was admitted has been returned.
func (l *lab) wantNothingCharged() {
	l.Helper()
	a := l.gw.admission
	testwait.Until(l, "nothing is charged", func() bool { return a.charged.Load() == 0 && a.held.Load() == 0 && a.clients.count.Load() == 0 })
}

// heldNode starts an upstream that holds requests for /held until release is called.
func heldNode(t *testing.T) (resources []named, arrived chan struct{}, release func()) {
	arrived, released := make(chan struct{}, 100), make(chan struct{})
	release = sync.OnceFunc(func() { close(released) })
	up := echo(t, "a")
	up.Config.Handler.(*countingHandler).Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/held" {
			arrived <- struct{}{}
			<-released
		}
		_, _ = io.Copy(io.Discard, r.Body)
	})
	t.Cleanup(release)
	return append(edsCluster("c", up.URL), catchAll(tag("local", `{"prefix":"/local"}`), to("/", "c"))), arrived, release
}

func TestAdmission_ConnectionsReplaceOnlyIdleOnes(t *testing.T) {
	resources, arrived, release := heldNode(t)
	l := limitedLab(t, func(a *admission) { a.maxClients = 3 }, resources...)
	busy, older, old := l.dial(), l.dial(), l.dial()
	l.age(busy, 2*time.Hour)
	busy.send(usual("/held"))
	<-arrived
	l.age(old, -time.Hour)
	l.age(older, -time.Hour)
	l.dial().refused()
	l.wantShortage(connections)

	for _, c := range l.gw.admission.clients.of(l.gw.listeners["http"].acceptor) {
		c.idleSince.Store(0)
	}
	l.age(old, time.Minute)
	l.age(older, time.Hour)
	older.send("GET / HTTP/1.1\r\nHost:") // an unfinished head protects no connection
	if got := l.dial().ask(usual("/")); got != http.StatusOK {
		t.Errorf("the new connection got %d", got)
	}
	older.refused()
	release()
	if first, second := busy.answer().status, old.ask(usual("/")); first != http.StatusOK || second != http.StatusOK {
		t.Errorf("the other connections got %d and %d", first, second)
	}
}

func TestAdmission_MemoryRefusesRequestsAndRecovers(t *testing.T) {
	resources, arrived, release := heldNode(t)
	l := limitedLab(t, func(a *admission) { a.maxMemory = 100 << 20 }, resources...)
	a := l.gw.admission
	held, other, long := l.dial(), l.dial(), l.dial()
	held.send(usual("/held"))
	<-arrived
	other.ask(usual("/"))
	long.ask(usual("/"))
	stopIdling := func(n int32) {
		for _, c := range a.clients.of(l.gw.listeners["http"].acceptor) {
			c.idleSince.Add(int64(n) * int64(time.Hour))
		}
	}
	defer stopIdling(-1)

	a.charged.Add(a.share(connectionShare))
	stopIdling(1)
	l.dial().refused()
	if got := other.ask(usual("/")); got != http.StatusOK {
		t.Errorf("an admitted connection got %d before the limit for requests", got)
	}
	a.unexplained.Store(a.share(requestShare - connectionShare))
	if got := other.ask(usual("/")); got != http.StatusServiceUnavailable {
		t.Errorf("got %d beyond the limit", got)
	}
	long.send("GET / HTTP/1.1\r\nA: " + strings.Repeat("x", 2*freeHead))
	long.refused()
	l.wantShortage(memory)

	// A large configuration alone does not stop all traffic.
	a.charged.Add(-a.share(connectionShare))
	a.unexplained.Store(a.maxMemory)
	release()
	last := l.dial()
	if first, second := held.answer().status, last.ask("GET / HTTP/1.1\r\nHost: a\r\nA: "+strings.Repeat("x", 2*freeHead)+"\r\n\r\n"); first != http.StatusOK || second != http.StatusOK {
		t.Errorf("got %d and %d", first, second)
	}
	for _, c := range []*rawConn{held, other, last} {
		_ = c.Close()
	}
	l.wantNothingCharged()
}

func TestAdmission_DescriptorsAreNoFaultOfTheNode(t *testing.T) {
	resources, arrived, release := heldNode(t)
	l := limitedLab(t, func(a *admission) { a.maxSockets = 3 }, resources...)
	held, other := l.dial(), l.dial()
	held.send(usual("/held"))
	<-arrived
	other.send(usual("/"))
	if a := other.answer(); a.status != http.StatusServiceUnavailable || !strings.HasSuffix(a.body, "overflow") {
		t.Errorf("got %d %q", a.status, a.body)
	}
	l.wantShortage(descriptors)
	release()
	if first, second := held.answer().status, other.ask(usual("/")); first != http.StatusOK || second != http.StatusOK {
		t.Errorf("got %d and %d", first, second)
	}
	if open, failed := l.metric("upstream_connections"), l.metric("upstream_connects_total", "failed"); open != 1 || failed != 0 {
		t.Errorf("%v upstream connections, %v failed", open, failed)
	}
	l.gw.closeIdleUpstreams()
	if l.metric("upstream_connections") != 0 {
		t.Error("the idle upstream connection is still open")
	}
}

func chunkOf(n int) string { return fmt.Sprintf("%x\r\n%s\r\n", n, strings.Repeat("x", n)) }

const chunkedPost = "POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n"

func TestAdmission_HeldBodiesShareOneBudget(t *testing.T) {
	l := limitedLab(t, func(a *admission) { a.maxMemory = 2400 << 10 }, append(edsCluster("c", echo(t, "a").URL), catchAll(to("/", "c")))...)
	l.apply(listenerWith(&bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(500 << 10)}, func(*hcmv3.HttpConnectionManager) {}))
	first, second, small := l.dial(), l.dial(), l.dial()
	first.send(chunkedPost + chunkOf(400<<10))
	testwait.Until(t, "the body is held", func() bool { return l.metric("held_body_bytes") > 400<<10 })
	if got := second.ask(chunkedPost + chunkOf(200<<10)); got != http.StatusServiceUnavailable {
		t.Errorf("the second body got %d", got)
	}
	l.wantShortage(bodies)
	if got := small.ask(chunkedPost + chunkedAB); got != http.StatusOK {
		t.Errorf("a small body got %d", got)
	}
	first.send("0\r\n\r\n")
	if a := first.answer(); a.seen == nil || len(a.seen.Body) != 400<<10 {
		t.Errorf("the first body got %d", a.status)
	}
	for _, c := range []*rawConn{first, second, small} {
		_ = c.Close()
	}
	l.wantNothingCharged()
}

func TestAdmission_LargeBodiesLeaveRoomForSmallOnes(t *testing.T) {
	const size = 2 * wire.MaxBody
	a := newAdmission(Config{MaxHeapMB: 100, Logger: slog.New(slog.DiscardHandler)}, 0)
	read := func(length int, chunked bool) error {
		x := &exchange{in: httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", bytes.NewReader(make([]byte, length))), raw: httptest.NewRecorder()}
		x.room.from, x.route = a, &route{}
		if chunked {
			x.in.ContentLength = -1
		}
		if _, err := x.readBody(size); err != nil {
			x.room.end()
			return err
		}
		held := a.held.Load()
		if _, err := x.readBody(size); length > wire.MaxBody && (err != nil || a.held.Load() != held) {
			t.Errorf("a second reader takes %d bytes: %v", a.held.Load()-held, err)
		}
		return nil
	}
	admitted := 0
	for i := range 20 {
		if read(size, i%2 == 0) == nil {
			admitted++
		}
	}
	if admitted != 9 {
		t.Errorf("18%% of 100 MiB hold %d bodies of 2 MiB", admitted)
	}
	for _, chunked := range []bool{false, true} {
		if err := read(1000000, chunked); err != nil {
			t.Errorf("a smaller body beside them: %v", err)
		}
	}
}

func TestAllowance_OtherHoldersDegrade(t *testing.T) {
	a := newAdmission(Config{MaxHeapMB: 1, Logger: slog.New(slog.DiscardHandler)}, 0)
	room, large := &bodyMemory{from: a}, make([]byte, 300<<10)

	body := &replay{src: io.NopCloser(strings.NewReader(string(large) + string(large))), limit: keepForRetry, room: room, progress: func() {}}
	r, _ := body.reader(t.Context())
	if n, err := io.Copy(io.Discard, r); n != 600<<10 || err != nil || body.rewind() {
		t.Errorf("a body without room: %d bytes, %v, replayable %t", n, err, body.rewind())
	}

	cached := &extension.Response{Reserve: room.take}
	cached.CopyBody(func([]byte) { t.Error("a response without room was copied") })
	if out, err := cached.Pass(large, true); len(out) != len(large) || err != nil {
		t.Errorf("a response for the cache: %d bytes, %v", len(out), err)
	}

	filtered := &extension.Response{Header: http.Header{}, Reserve: room.take}
	filtered.RewriteBody(func([]byte) []byte { return nil })
	if out, err := filtered.Pass(large, true); len(out) > 0 || err == nil {
		t.Errorf("a response passed its filter unchanged: %d bytes, %v", len(out), err)
	}

	room.end()
	if a.held.Load() != 0 || a.charged.Load() != 0 || room.take(1) {
		t.Errorf("after the end %d bytes are held", a.held.Load())
	}
}

func TestAdmission_ReportsAShortageUntilItIsCalm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		a := newAdmission(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, 0)
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		relieved := 0
		running.Go(func() { a.run(ctx, func() { relieved++ }) })
		time.Sleep(time.Second / 2)
		for range 20 {
			a.shed(descriptors)
			time.Sleep(time.Second)
		}
		during := len(a.failing())
		time.Sleep(calmTime)
		stop()
		running.Wait()
		if during != 1 || len(a.failing()) != 0 || relieved != 20 {
			t.Errorf("%d shortages, then %d; relieved %d times", during, len(a.failing()), relieved)
		}
		if strings.Count(log.String(), "level=WARN msg=overloaded resource=descriptors") != 1 || strings.Count(log.String(), "no longer overloaded") != 1 {
			t.Errorf("the log is %s", &log)
		}
	})
}

func TestMemoryMeter_SeesWhatNobodyHasCharged(t *testing.T) {
	m := memoryMeter{admission: &admission{}}
	hidden := make([]byte, 256<<20)
	runtime.GC()
	m.read()
	with := m.memoryInUse()
	runtime.KeepAlive(hidden)
	runtime.GC()
	m.read()
	if with < 256<<20 || m.memoryInUse() > with-128<<20 {
		t.Errorf("%d bytes, then %d", with, m.memoryInUse())
	}
}

func TestStats_EndWithTheirListener(t *testing.T) {
	l := newLab(t, catchAll(tag("it", `{"prefix":"/it"}`)))
	c := l.listenWithTLS()()
	c.ask(usual("/it"))
	c.ask(usual("/other"))
	plain := (&lab{T: t, base: l.gw.Addr("https").String()}).dial()
	plain.send(usual("/"))
	plain.refused()
	testwait.Until(t, "all is counted", func() bool {
		return l.metric("responses_total", "2xx", "https") == 1 && l.metric("responses_total", "4xx", "https") == 1 && l.metric("requests", "https") == 0 &&
			l.metric("tls_handshakes_total", "https", "full") == 1 && l.metric("tls_handshakes_total", "https", "failed") == 1 &&
			l.metric("connections", "https") == 1 && l.metric("connections_total", "https") == 2
	})
	_ = c.Close()
	l.apply(gone("https", httpListener()))
	testwait.Until(t, "the series have ended", func() bool { return l.metric("connections", "https") == -1 })
}

func TestAdmission_AHungMirrorCrowdsOutNothing(t *testing.T) {
	mirror, _, _ := heldNode(t)
	l := limitedLab(t, func(a *admission) { a.maxMemory = 2 << 20 }, slices.Concat(mirror[:2], edsCluster("real", echo(t, "a").URL),
		[]named{catchAll(to("/", "real", `,"requestMirrorPolicies":[{"cluster":"c","disableShadowHostSuffixAppend":true}]`))})...)
	for i := range 40 {
		if got := l.do(http.MethodGet, "/held").status; got != http.StatusOK {
			t.Fatalf("request %d got %d", i, got)
		}
	}
	l.wantShortage(bodies)
}
