package loggers

import (
	"bufio"
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/internal/testwait"
)

// These tests are about one request whose entry shares a batch with those of others.

// request logs or traces a request.
func (r *running) request(t *testing.T, uri string, header http.Header) {
	t.Helper()
	if z, is := r.host.Get(r.plugin, "route/a").(*zipkin); is {
		request := &extension.Request{Method: "GET", Path: uri, Header: http.Header{}}
		maps.Copy(request.Header, header)
		z.Request(t.Context(), request)
		request.Done()
		return
	}
	Log(r.host, r.plugin, "route/a", &Record{Start: time.Now(), Method: "GET", Host: "shop.test", URI: uri, Request: Message{Header: header}})
}

// strictStore keeps the messages that are valid, and refuses the others whole.
type strictStore struct {
	valid func(message []byte) bool

	mu      sync.Mutex
	kept    []byte
	refused int
}

func (s *strictStore) take(message []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.valid(message) {
		s.refused++
		return false
	}
	s.kept = append(s.kept, message...)
	return true
}

// state returns how many different paths /request-N the store has, and how many messages it has refused.
func (s *strictStore) state() (requests, refused int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := regexp.MustCompile(`/request-\d+`).FindAllString(string(s.kept), -1)
	slices.Sort(found)
	return len(slices.Compact(found)), s.refused
}

func (s *strictStore) overHTTP(t *testing.T, status int) string {
	t.Helper()
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); !s.take(body) {
			w.WriteHeader(status)
		}
		_, _ = io.WriteString(w, "{}")
	})
}

func (s *strictStore) atURL(t *testing.T) any {
	t.Helper()
	return s.overHTTP(t, http.StatusBadRequest)
}

// atTCP takes each line as a message.
func (s *strictStore) atTCP(t *testing.T) any {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	t.Cleanup(func() { _ = l.Close(); reading.Wait() })
	reading.Go(func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			lines := bufio.NewScanner(conn)
			lines.Buffer(nil, 2*batchBytes)
			for lines.Scan() {
				s.take(lines.Bytes())
			}
			_ = conn.Close()
		}
	})
	return l.Addr().(*net.TCPAddr).Port
}

func (s *strictStore) atUDP(t *testing.T) any {
	t.Helper()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	var reading sync.WaitGroup
	t.Cleanup(func() { _ = conn.Close(); reading.Wait() })
	reading.Go(func() {
		b := make([]byte, 64<<10)
		for n, err := conn.Read(b); err == nil; n, err = conn.Read(b) {
			s.take(b[:n])
		}
	})
	return conn.LocalAddr().(*net.UDPAddr).Port
}

func (s *strictStore) atKafka(t *testing.T) any {
	t.Helper()
	cluster, port := oneBroker(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Count: -1, Observe: true, When: func(r kmsg.Request) bool {
		for _, value := range produced(r) {
			s.take(value)
		}
		return true
	}})
	return port
}

// validJSON refuses invalid UTF-8 and repeated names.
func validJSON(text []byte) bool { return jsontext.Value(text).IsValid() }

func validLines(text []byte) bool {
	return !slices.ContainsFunc(slices.Collect(bytes.Lines(text)), func(line []byte) bool { return !validJSON(line) })
}

func validSyslog(line []byte) bool {
	m := regexp.MustCompile(`^<46>1 [!-~]+ [!-~]{1,255} apisix \d+ - - (.*)$`).FindSubmatch(line)
	return m != nil && validJSON(m[1])
}

// lokiRequest is the body of a push.
type lokiRequest struct {
	Streams []struct {
		Stream map[string]string
		Values [][2]string
	}
}

func validLoki(body []byte) bool {
	var push lokiRequest
	valid := validJSON(body) && json.Unmarshal(body, &push) == nil
	for _, s := range push.Streams {
		valid = valid && len(s.Stream) > 0
		for _, value := range s.Stream {
			valid = valid && len(value) <= 2048 && !strings.Contains(value, "\uFFFD")
		}
	}
	return valid
}

func validZipkin(body []byte) bool {
	return validJSON(body) && !regexp.MustCompile(`"(traceId|id|parentId)":"0*"`).Match(body)
}

func TestEveryLogger_WritesValidBatchesWhateverClientsSend(t *testing.T) {
	const socket = `"host": "127.0.0.1", "port": %d`
	stores := map[string]struct {
		fields string
		listen func(*strictStore, *testing.T) any
		valid  func([]byte) bool
	}{
		"http-logger":          {`"uri": %q`, (*strictStore).atURL, validJSON},
		"tcp-logger":           {socket, (*strictStore).atTCP, validJSON},
		"udp-logger":           {socket, (*strictStore).atUDP, validJSON},
		"syslog":               {socket + `, "sock_type": "tcp"`, (*strictStore).atTCP, validSyslog},
		"kafka-logger":         {`"broker_list": {"127.0.0.1": %s}, "kafka_topic": "requests"`, (*strictStore).atKafka, validJSON},
		"loki-logger":          {`"endpoint_addrs": [%q], "log_labels": {"agent": "$http_user_agent"}`, (*strictStore).atURL, validLoki},
		"elasticsearch-logger": {`"endpoint_addr": %q, "field": {"index": "i-$http_user_agent"}`, (*strictStore).atURL, validLines},
		"otlp-logger":          {`"uri": %q`, (*strictStore).atURL, func(b []byte) bool { return proto.Unmarshal(b, &logsv1.LogsData{}) == nil }},
		"zipkin":               {`"uri": %q, "sample_ratio": 1`, (*strictStore).atURL, validZipkin},
	}
	const zeros, id = "0000000000000000", "00000000000000a1"
	requests := []struct {
		query  string
		header http.Header
	}{
		{},
		{header: http.Header{"User-Agent": {"a\xff\xed\xa0\x80"}}},
		{header: http.Header{"User-Agent": {"a\uFFFD"}}},
		{header: http.Header{"User-Agent": {"\"}}\t\\\u2028"}}},
		{header: http.Header{"User-Agent": {"a" + strings.Repeat("é", 2000)}}},
		{query: "?%ff=1&%fe=2&=3&%0a=%0d%0a%00"},
		{header: http.Header{"X-B3-Traceid": {zeros}, "X-B3-Spanid": {id}}},
		{header: http.Header{"X-B3-Traceid": {id}, "X-B3-Spanid": {zeros}}},
		{header: http.Header{"B3": {zeros + zeros + "-" + zeros + "-1"}}},
		{},
	}
	for _, p := range Plugins(extension.New(extension.Env{})) {
		t.Run(p.Name, func(t *testing.T) {
			kind, known := stores[p.Name]
			if !known {
				t.Fatal("this test needs the rules of the plugin's store")
			}
			store := &strictStore{valid: kind.valid}
			r := start(t, p.Name, kind.fields+`, "log_format": null, "batch_max_size": %d`, kind.listen(store, t), len(requests))
			for i, request := range requests {
				r.request(t, fmt.Sprint("/request-", i, request.query), request.header)
			}
			testwait.Until(t, "the store has the batch", func() bool {
				stored, refused := store.state()
				if refused > 0 {
					t.Fatal("the store refused a message")
				}
				return stored == len(requests)
			})
			r.logs(t, counts{sent: len(requests)})
		})
	}
}

func TestHTTP_DropsOnlyTheEntriesThatMakeAStoreRefuseABatch(t *testing.T) {
	stores := map[string]string{"zipkin": `"uri": %q, "sample_ratio": 1`}
	maps.Copy(stores, httpStores)
	for plugin, fields := range stores {
		for _, status := range []int{400, 403, 413, 422, 500} {
			t.Run(fmt.Sprint(plugin, " ", status), func(t *testing.T) {
				store := &strictStore{valid: func(body []byte) bool { return !bytes.Contains(body, []byte("/poison")) }}
				r := start(t, plugin, fields+`, "batch_max_size": 7, "max_retry_count": 1`, store.overHTTP(t, status))
				for _, path := range []string{"/request-1", "/poison", "/request-2", "/request-3", "/request-4", "/poison", "/request-5"} {
					r.request(t, path, nil)
				}
				r.logs(t, counts{sent: 5, failed: 2})
				if stored, _ := store.state(); stored != 5 {
					t.Errorf("the store has %d entries, want 5", stored)
				}
			})
		}
	}
}

func TestHTTP_SplitsOnlyWhatOneEntryCanSpoil(t *testing.T) {
	for status, want := range map[int]int32{400: 3, 415: 1, 401: 3, 429: 3, 503: 3, 500: 5} {
		var requests atomic.Int32
		url := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.WriteHeader(status)
		})
		start(t, "http-logger", `"uri": %q, "batch_max_size": 2, "max_retry_count": 2`, url).logs(t, counts{failed: 2}, "/a", "/b")
		if requests.Load() != want {
			t.Errorf("status %d: %d requests, want %d", status, requests.Load(), want)
		}
	}
}

func TestElasticsearch_IndexesAnEntryWithoutTheNamesThatItsMappingRejects(t *testing.T) {
	const rejected = `{"errors": true, "items": [{"create": {"status": 201}}, {"create": {"status": 400}}]}`
	for name, c := range map[string]struct {
		responses []string
		want      counts
	}{
		"accepted":      {[]string{rejected, `{}`}, counts{sent: 2}},
		"rejected":      {[]string{rejected, `{"errors": true, "items": [{"create": {"status": 400}}]}`}, counts{sent: 1, failed: 1}},
		"after a retry": {[]string{rejected, `no JSON`, `{}`}, counts{sent: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			url, bodies := answering(t, c.responses...)
			r := start(t, "elasticsearch-logger", `"endpoint_addr": %q, "field": {"index": "i"}, "log_format": null, "batch_max_size": 2, "max_retry_count": 1`, url)
			r.logs(t, c.want, "/a?page.x=1", "/b?page=2")
			_, second := <-bodies, <-bodies
			if strings.Count(second, "\n") != 2 || !strings.Contains(second, `"uri":"/b?page=2"`) || strings.Contains(second, "querystring") || strings.Contains(second, "headers") {
				t.Errorf("the second request is %s", second)
			}
		})
	}
}

func TestLoki_GivesAnEntryTheTimeOfItsRequestsEnd(t *testing.T) {
	url, bodies := answering(t, "")
	r := start(t, "loki-logger", `"endpoint_addrs": [%q]`, url)
	Log(r.host, r.plugin, "route/a", &Record{Start: time.Unix(1000, 0), Duration: 2 * time.Hour})
	if got := <-bodies; !strings.Contains(got, `[["8200000000000",`) {
		t.Error(got)
	}
}
