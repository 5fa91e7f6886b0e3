package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/test/e2e/behaviour"
	"github.com/musterhq/muster/test/e2e/upstream"
)

// logStore takes batches of http-logger.
type logStore struct {
	*upstream.Backend
	hung sync.RWMutex

	mu      sync.Mutex
	batches [][]byte               // decoded after the load, with which the store shares the CPUs
	entries map[string]storedEntry // by ID
}

type storedEntry struct{ ID, In, Out string }

func startLogStore(t *testing.T) *logStore {
	s := &logStore{entries: map[string]storedEntry{}}
	var err error
	if s.Backend, err = upstream.Start(upstream.Config{Name: "logs", Handler: s}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func (s *logStore) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	s.hung.RLock()
	defer s.hung.RUnlock()
	body, _ := io.ReadAll(r.Body) // a part of it gives no entries
	s.mu.Lock()
	defer s.mu.Unlock()
	s.batches = append(s.batches, body)
}

// from returns the entries whose ids begin with that of a data plane.
func (s *logStore) from(p *plane) (entries []storedEntry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, body := range s.batches {
		var batch []storedEntry
		_ = json.Unmarshal(body, &batch) // the tests miss the entries
		for _, e := range batch {
			s.entries[e.ID] = e
		}
	}
	s.batches = nil
	for id, e := range s.entries {
		if strings.HasPrefix(id, p.id+"-") {
			entries = append(entries, e)
		}
	}
	return entries
}

// loggingGroup starts data planes before an upstream that answers with the request's body. configure adds
// sections to their configuration.
func loggingGroup(t *testing.T, group string) (planes []*plane, configure func(format string, args ...any)) {
	s := newSiteHere(t)
	s.group(t, group)
	mirror := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = w.Write(body)
	}))
	t.Cleanup(mirror.Close)
	planes = s.planes(t, group)
	return planes, func(format string, args ...any) {
		t.Helper()
		revision, err := s.sync(t.Context(), group, fmt.Sprintf(format, args...)+fmt.Sprintf(`
settings: {access_log: {enabled: false}}
services: [{name: shop, upstream: {nodes: {%q: 1}}, routes: [{name: all, uris: [/*]}]}]`, mirror.Listener.Addr()))
		if err == nil {
			err = s.wait(t.Context(), group, revision, len(planes))
		}
		for i := 0; err == nil && i < len(planes); i++ {
			err = planes[i].settled(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// mirrored sends request number n, whose body must come back.
func mirrored(t *testing.T, client *http.Client, p *plane, n int, body []byte) {
	resp, err := client.Post("http://"+p.gate.HTTP+"/?id="+p.id+"-"+strconv.Itoa(n), "text/plain", bytes.NewReader(body))
	if err != nil {
		t.Error(err)
		return
	}
	defer resp.Body.Close()
	if got, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || !bytes.Equal(got, body) {
		t.Errorf("%s answered %d with %d of %d bytes: %v", p.name, resp.StatusCode, len(got), len(body), err)
	}
}

func loadClient(t *testing.T) *http.Client {
	client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: 64, MaxConnsPerHost: 64}}
	t.Cleanup(client.CloseIdleConnections)
	return client
}

func TestLoggers_LongBodiesPassWholeAndAreLoggedCut(t *testing.T) {
	t.Parallel()
	store, client := startLogStore(t), loadClient(t)
	planes, configure := loggingGroup(t, withAgents+"bodies")
	configure(`global_rules: {http-logger: {uri: "http://%s/", inactive_timeout: 1, timeout: 30, log_format: {id: $arg_id, in: $request_body, out: $resp_body},
  include_req_body: true, max_req_body_bytes: 1048576, include_resp_body: true, max_resp_body_bytes: 1048576}}`, store.Addr())
	body := bytes.Repeat([]byte("0123456"), 1<<20)
	for _, p := range planes {
		mirrored(t, client, p, 0, body)
	}
	for _, p := range planes {
		if err := eventually(t.Context(), ackTimeout, func() error {
			if got, want := store.from(p), string(body[:1<<20]); len(got) != 1 || got[0].In != want || got[0].Out != want {
				return fmt.Errorf("%s logged %.50q", p.name, got)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
}

// Every request is either in the store or counted as dropped.
func TestLoggers_StoreDiesAndComesBack(t *testing.T) {
	t.Parallel()
	const rate, unit = 200, 50 // requests
	store, client := startLogStore(t), loadClient(t)
	planes, configure := loggingGroup(t, withAgents+"outage")
	// The buffer holds half of an outage.
	configure(`plugin_metadata: {http-logger: {max_pending_entries: %d}}
global_rules: {http-logger: {uri: "http://%s/", batch_max_size: 100, inactive_timeout: 1, max_retry_count: 100, log_format_extra: {id: $arg_id}}}`, unit, store.Addr())
	down := func(down bool) {
		if err := store.Set(upstream.Behaviour{Down: down}); err != nil {
			t.Error(err)
		}
	}
	phases := []struct {
		requests int
		begin    func()
	}{
		{2 * unit, func() {}},
		{2 * unit, func() { down(true) }},
		{unit, func() { down(false) }},
		{2 * unit, store.hung.Lock},
		{unit, store.hung.Unlock},
	}
	for _, p := range planes {
		var requests sync.WaitGroup
		sent, began := 0, time.Now()
		for _, phase := range phases {
			phase.begin()
			for range phase.requests {
				time.Sleep(time.Until(began.Add(time.Duration(sent) * time.Second / rate)))
				n := sent
				sent++
				requests.Go(func() { mirrored(t, client, p, n, nil) })
			}
			requests.Wait() // they end while the store still hangs
		}
		var stored, dropped, byEnvoy int
		if err := eventually(t.Context(), ackTimeout, func() error {
			counts, err := behaviour.Metrics(t.Context(), p.pluginMetrics(), `muster_logger_sent_total{plugin="http-logger"}`, `muster_logger_dropped_total{plugin="http-logger"}`, "muster_logger_received_total")
			if err != nil {
				return err
			}
			if p.envoy != nil { // it drops what its agent is too slow for
				n, err := p.envoy.Sum(t.Context(), `grpc_access_log\.logs_dropped$`)
				if err != nil {
					return err
				}
				if byEnvoy = int(n); int(counts[2])+byEnvoy != sent {
					return fmt.Errorf("%s: of %d requests it dropped %d, and the agent received %v", p.name, sent, n, counts[2])
				}
			}
			if stored, dropped = len(store.from(p)), int(counts[1])+byEnvoy; stored != int(counts[0]) || stored+dropped != sent || stored == 0 || dropped == 0 {
				return fmt.Errorf("%s: of %d requests %d are stored; sent and dropped are %v", p.name, sent, stored, counts[:2])
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// pluginMetrics is the URL of the metrics of plugins that are written in Go.
func (p *plane) pluginMetrics() string {
	if p.agent != nil {
		return "http://" + p.agent.ops + "/metrics"
	}
	return p.gate.Metrics
}
