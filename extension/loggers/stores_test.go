package loggers

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/otlp"
)

// What each store gets is in the behaviour cases agent_logger*. These tests are about stores that fail.

// running is a host with one logger.
type running struct {
	*logger
	host         *extension.Host
	plugin, text string
	stop         func()
	said         strings.Builder // to be read after stop
}

// start runs a logger whose entries are {"uri": PATH}.
func start(t *testing.T, plugin, fields string, args ...any) *running {
	t.Helper()
	r := &running{plugin: plugin, text: `{"log_format": {"uri": "$uri"}, "batch_max_size": 1, "inactive_timeout": 600, "buffer_duration": 600, "timeout": 30000, ` + fmt.Sprintf(fields, args...) + `}`}
	r.host = extension.New(extension.Env{Logger: slog.New(slog.NewTextHandler(&r.said, nil))})
	r.host.Add(Plugins(r.host)...)
	if err := r.host.Configure(plugin, "route/a", []byte(r.text)); err != nil {
		t.Fatal(err)
	}
	switch configured := r.host.Get(plugin, "route/a").(type) {
	case *logger:
		r.logger = configured
	case *zipkin:
		r.logger = configured.logger
	}
	ctx, cancel := context.WithCancel(t.Context())
	var host sync.WaitGroup
	host.Go(func() { r.host.Run(ctx) })
	r.stop = func() { cancel(); host.Wait() }
	t.Cleanup(r.stop)
	return r
}

// logs logs requests, and compares the counts once nothing is pending.
func (r *running) logs(t *testing.T, want counts, paths ...string) {
	t.Helper()
	for _, path := range paths {
		Log(r.host, r.plugin, "route/a", &Record{Start: time.Now(), Method: "GET", Host: "shop.test", URI: path, Protocol: "HTTP/1.1"})
	}
	for deadline := time.Now().Add(3 * time.Minute); r.queue.counts().pending > want.pending && time.Now().Before(deadline); {
		time.Sleep(5 * time.Millisecond)
	}
	if got := r.queue.counts(); got != want {
		r.stop()
		t.Fatalf("%+v, want %+v\n%s", got, want, &r.said)
	}
}

// failing expects one store to be reported, with a cause and without secrets.
func (r *running) failing(t *testing.T, cause string) {
	t.Helper()
	all := r.host.FailingDependencies()
	if text := fmt.Sprint(all); len(all) != 1 || !strings.Contains(text, r.plugin) || !strings.Contains(text, cause) || strings.Contains(text, "CANARY") {
		t.Errorf("reported %s, want %q", text, cause)
	}
}

// reconfigure replaces a part of the configuration, and returns the new logger.
func (r *running) reconfigure(t *testing.T, from, to string) *running {
	t.Helper()
	if err := r.host.Configure(r.plugin, "route/a", []byte(strings.Replace(r.text, from, to, 1))); err != nil {
		t.Fatal(err)
	}
	return &running{logger: r.host.Get(r.plugin, "route/a").(*logger), host: r.host, plugin: r.plugin, stop: r.stop}
}

func serve(t *testing.T, handler http.HandlerFunc) string {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

// answering serves the answers in turn, and gives the bodies of the requests.
func answering(t *testing.T, answers ...string) (string, chan string) {
	bodies := make(chan string, len(answers))
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = io.WriteString(w, answers[len(bodies)])
		bodies <- string(body)
	}))
	t.Cleanup(server.Close)
	return server.URL, bodies
}

func TestLoggers_EqualOnesShareABatchWhichLeavesAtTheEnd(t *testing.T) {
	url, bodies := answering(t, "")
	r := start(t, "http-logger", `"uri": %q, "batch_max_size": 10`, url)
	if err := r.host.Configure(r.plugin, "route/b", []byte(r.text)); err != nil {
		t.Fatal(err)
	}
	Log(r.host, r.plugin, "route/b", &Record{URI: "/b"})
	r.logs(t, counts{pending: 2}, "/a")
	r.stop()
	r.logs(t, counts{sent: 2})
	if got := <-bodies; got != `[{"uri":"/b"},{"uri":"/a"}]` {
		t.Error(got)
	}
}

func TestHTTP_VerifiesOnRequestAndWarnsWithoutSecrets(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	start(t, "http-logger", `"uri": %q`, server.URL).logs(t, counts{sent: 1}, "/a")
	r := start(t, "http-logger", `"uri": "%s/?token=CANARY", "ssl_verify": true`, server.URL)
	r.logs(t, counts{failed: 2}, "/a", "/b")
	r.stop()
	r.failing(t, "certificate")
	if said := r.said.String(); strings.Count(said, "\n") != 1 || !strings.Contains(said, "certificate") || strings.Contains(said, "CANARY") {
		t.Error(said)
	}
}

func TestHTTP_FollowsNoRedirectAndTurnsToTheNextURL(t *testing.T) {
	elsewhere, strayed := answering(t, "")
	first := httptest.NewServer(http.RedirectHandler(elsewhere, http.StatusTemporaryRedirect))
	defer first.Close()
	second, bodies := answering(t, "")
	start(t, "loki-logger", `"endpoint_addrs": [%q, %q]`, first.URL, second).logs(t, counts{sent: 1}, "/a")
	if len(strayed) != 0 || len(bodies) != 1 {
		t.Errorf("%d requests followed the redirect, %d reached the second URL", len(strayed), len(bodies))
	}
}

func TestElasticsearch_SendsAgainOnlyWhatItWasTooBusyFor(t *testing.T) {
	url, bodies := answering(t, `{"errors": true, "items": [{"create": {"status": 201}}, {"create": {"status": 429}}, {"create": {"status": 400}}]}`, `{"errors": false}`)
	r := start(t, "elasticsearch-logger", `"endpoint_addr": %q, "field": {"index": "i"}, "batch_max_size": 3, "max_retry_count": 3`, url)
	r.logs(t, counts{sent: 2, failed: 1}, "/a", "/b", "/c")
	if _, got := <-bodies, <-bodies; got != `{"create":{"_index":"i"}}`+"\n"+`{"uri":"/b"}`+"\n" {
		t.Error(got)
	}
}

// httpStores are the loggers that speak HTTP, with their fields for a URL.
var httpStores = map[string]string{
	"http-logger": `"uri": %q`, "otlp-logger": `"uri": %q`, "loki-logger": `"endpoint_addrs": [%q]`,
	"elasticsearch-logger": `"endpoint_addr": %q, "field": {"index": "i"}`,
}

func TestHTTP_RetriesOnlyTemporaryErrors(t *testing.T) {
	for plugin, fields := range httpStores {
		for status, want := range map[int]int32{400: 1, 413: 1, 401: 3, 429: 3, 503: 3} {
			var requests atomic.Int32
			url := serve(t, func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				http.Error(w, "the cause: "+r.Header.Get("X-Key"), status)
			})
			r := start(t, plugin, fields+`, "max_retry_count": 2, "headers": {"X-Key": "CANARY"}`, url)
			r.logs(t, counts{failed: 1}, "/a")
			if r.failing(t, fmt.Sprintf("%d: the cause", status)); requests.Load() != want {
				t.Errorf("%s, status %d: %d requests, want %d", plugin, status, requests.Load(), want)
			}
		}
	}
}

func TestHTTP_QueuedEntriesSurviveATokenRotation(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Key") != "new" {
			w.WriteHeader(http.StatusUnauthorized)
		}
		_, _ = io.WriteString(w, "{}")
	})
	for plugin, fields := range httpStores {
		r := start(t, plugin, fields+`, "max_retry_count": 1000000, "headers": {"X-Key": "old"}`, url)
		r.logs(t, counts{pending: 1}, "/a")
		r.reconfigure(t, `"old"`, `"new"`).logs(t, counts{sent: 1})
	}
}

func TestHTTP_QueuedEntriesDoNotGoToAnotherTenant(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("X-Scope-OrgID") == "one" {
			w.WriteHeader(http.StatusUnauthorized)
		}
	})
	r := start(t, "loki-logger", `"endpoint_addrs": [%q], "tenant_id": "one", "batch_max_size": 2`, url)
	r.logs(t, counts{pending: 1}, "/a")
	r.reconfigure(t, `"one"`, `"two"`)
	r.queue.add(entry{owner: "route/a", head: "{}"}, defaultPending) // completes the batch
	r.logs(t, counts{failed: 2})
}

func TestHTTP_SplitsABatchThatIsTooLarge(t *testing.T) {
	url := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); len(body) > 40 {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
		}
	})
	start(t, "http-logger", `"uri": %q, "batch_max_size": 5`, url).logs(t, counts{sent: 4, failed: 1}, "/a", "/b", strings.Repeat("/c", 20), "/d", "/e")
}

func TestPoster_GivesEachURLItsTimeoutAndObeysRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began, h := time.Now(), extension.New(extension.Env{})
		var tries []string
		to := httpConfig{Timeout: 2}.store(surroundings{report: func(string, error) {}}, time.Second, nil, []string{"hangs", "limits"},
			func(ctx context.Context, to otlp.Target, batch []entry) error {
				tries = append(tries, fmt.Sprintf("%s %s@%v", to.URL, batch[0].text, time.Since(began)))
				switch {
				case to.URL == "hangs":
					ctx, cancel := context.WithTimeout(ctx, to.Timeout)
					defer cancel()
					return hang(ctx, batch)
				case ctx.Err() == nil && time.Since(began) < 30*time.Second:
					return &otlp.Error{Status: http.StatusTooManyRequests, RetryAfter: 30 * time.Second}
				}
				return ctx.Err()
			})
		to.senders = 1
		q := newSet(h).newQueue("test", batching{Size: 1, Retries: 1, Delay: 1}, to)
		q.add(entry{text: []byte("a")}, 100)
		q.add(entry{text: []byte("b")}, 100)
		time.Sleep(time.Minute)
		q.close()
		if want := []string{"hangs a@0s", "limits a@2s", "limits a@32s", "limits b@32s"}; !slices.Equal(tries, want) || q.counts() != (counts{sent: 2}) {
			t.Errorf("%+v after %q, want %q", q.counts(), tries, want)
		}
	})
}

func TestLoki_CountsOnlyTheEntriesThatItRejects(t *testing.T) {
	for message, refused := range map[string]int{
		`Max entry size '20' bytes exceeded for stream '{job="a"}' while adding an entry with length '30' bytes`: 1,
		"entry too far behind,\ntotal ignored: 1 out of 2\nentry out of order,\ntotal ignored: 1 out of 1":       2,
		"error parsing labels": 3,
	} {
		url := serve(t, func(w http.ResponseWriter, _ *http.Request) { http.Error(w, message, http.StatusBadRequest) })
		start(t, "loki-logger", `"endpoint_addrs": [%q], "batch_max_size": 3, "max_retry_count": 3`, url).
			logs(t, counts{sent: 3 - refused, failed: refused}, "/a", strings.Repeat("/b", 10), "/c")
	}
}

func TestElasticsearch_AddsTheTimestampThatDataStreamsRequire(t *testing.T) {
	for fields, want := range map[string]string{
		`{"index": "logs-gateway-default"}`:                                    `{"@timestamp":"20`,
		`{"index": "logs-gateway-default"}, "log_format": {"@timestamp": "x"}`: `{"@timestamp":"x"`,
		`{"index": "gateway"}`:                                                 `{"uri":"/a"}`,
	} {
		url, bodies := answering(t, "{}")
		start(t, "elasticsearch-logger", `"endpoint_addr": %q, "field": %s`, url, fields).logs(t, counts{sent: 1}, "/a")
		if got := <-bodies; !strings.HasPrefix(got, `{"create":`) || !strings.Contains(got, "\n"+want) {
			t.Errorf("%s: got %s, want %s", fields, got, want)
		}
	}
}

func TestSockets_ReportAStoreThatIsDown(t *testing.T) {
	r := start(t, "tcp-logger", `"host": "127.0.0.1", "port": %d`, freePort(t))
	r.logs(t, counts{failed: 1}, "/a")
	r.failing(t, "refused")

	r = start(t, "udp-logger", `"host": "127.0.0.1", "port": %d`, freePort(t))
	for sent := 1; sent < 1000 && len(r.host.FailingDependencies()) == 0; sent++ { // a later datagram learns of the ICMP error
		r.logs(t, counts{sent: sent}, "/a")
	}
	r.failing(t, "refused")
}

func TestUDP_TruncatesAnEntryThatFitsNoDatagram(t *testing.T) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(3 * time.Minute))
	for plugin, fields := range map[string]string{"udp-logger": "", "syslog": `, "sock_type": "udp"`} {
		start(t, plugin, `"host": "127.0.0.1", "port": %d, "log_format": {"verb": "$request_method"}`+fields, conn.LocalAddr().(*net.UDPAddr).Port).
			logs(t, counts{sent: 1}, strings.Repeat("/é", 30000))
		b := make([]byte, 64<<10)
		n, err := conn.Read(b)
		_, text, _ := strings.Cut(string(b[:n]), "{")
		var got struct{ URI, Verb string }
		if err := errors.Join(err, json.Unmarshal([]byte("{"+text), &got)); err != nil || got.Verb != "GET" || !strings.HasPrefix(got.URI, "/é/é") {
			t.Errorf("%s sent %.100q: %v", plugin, b[:n], err)
		}
	}
}

func FuzzShorten(f *testing.F) {
	f.Add(`{"a": ["long text é", {"b": 1.5, "c": null}], "status": 200}`, uint8(30))
	f.Add(`{"a": "\u0000\u0000\u0000"}`, uint8(0))
	f.Fuzz(func(t *testing.T, text string, room uint8) {
		var fields object
		if json.Unmarshal([]byte(text), &fields) != nil || fields == nil {
			return
		}
		whole, limit := encode(fields), 2+int(room)
		if got := shorten(whole, limit); len(got) > limit || !json.Valid(got) || len(whole) <= limit && string(got) != string(whole) {
			t.Errorf("%s became %s for a limit of %d", whole, got, limit)
		}
	})
}

func TestOTLP_CountsRejectedRecords(t *testing.T) {
	url, _ := answering(t, "\x0a\x06\x08\x02\x12\x02no") // partial_success {rejected_log_records: 2, error_message: "no"}
	start(t, "otlp-logger", `"uri": %q, "batch_max_size": 3, "max_retry_count": 3`, url).logs(t, counts{sent: 1, failed: 2}, "/a", "/b", "/c")
}

func TestTCP_LosesNothingWhenTheStoreClosesAnIdleConnection(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_ = l.(*net.TCPListener).SetDeadline(time.Now().Add(time.Minute))
	s := &socket{names: new(names.Resolver), network: "tcp", address: address{"127.0.0.1", l.Addr().(*net.TCPAddr).Port}}
	defer s.close()
	for _, line := range []string{"one\n", "two\n"} {
		if err := s.write(t.Context(), []byte(line)); err != nil {
			t.Fatal(err)
		}
		conn, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := bufio.NewReader(conn).ReadString('\n'); got != line {
			t.Errorf("got %q, want %q", got, line)
		}
		_ = conn.Close()
		<-s.ended
	}
}
