package loggers

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/extension"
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
	r.logger = r.host.Get(plugin, "route/a").(*logger)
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
	url, bodies := answering(t, `{"errors": true, "items": [{"index": {"status": 201}}, {"index": {"status": 429}}, {"index": {"status": 400}}]}`, `{"errors": false}`)
	r := start(t, "elasticsearch-logger", `"endpoint_addr": %q, "field": {"index": "i"}, "batch_max_size": 3, "max_retry_count": 3`, url)
	r.logs(t, counts{sent: 2, failed: 1}, "/a", "/b", "/c")
	if _, got := <-bodies, <-bodies; got != `{"index":{"_index":"i"}}`+"\n"+`{"uri":"/b"}`+"\n" {
		t.Error(got)
	}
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
	s := &socket{network: "tcp", address: address{"127.0.0.1", l.Addr().(*net.TCPAddr).Port}}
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
