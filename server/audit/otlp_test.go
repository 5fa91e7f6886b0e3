package audit

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

func TestLog_RecordsWaitForTheCollector(t *testing.T) {
	got := make(chan string, maxWaiting)
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		logs := &logsv1.LogsData{}
		if r.URL.Path != "/v1/logs" || r.Header.Get("Authorization") != "Bearer right" || proto.Unmarshal(body, logs) != nil {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		for _, record := range logs.GetResourceLogs()[0].GetScopeLogs()[0].GetLogRecords() {
			got <- record.GetBody().GetStringValue()
		}
	}))
	defer collector.Close()
	h := newHarness(t, "")
	cfg := h.cfg
	cfg.OTLP, cfg.OTLPHeadersFile = collector.URL, filepath.Join(t.TempDir(), "headers")
	token := func(token string) {
		if err := os.WriteFile(cfg.OTLPHeadersFile, []byte("Authorization: Bearer "+token+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	token("wrong")
	l, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	commit := func(revision uint64) {
		l.Add(t.Context(), auth.Record{Call: auth.Call{Caller: auth.Identity{Name: "ann"}}, Change: &auth.Change{Group: "shop", Revision: revision}})
	}
	const many = 2*exportRecords + 1
	for i := range uint64(many) {
		commit(i + 1)
	}
	l.Write(t.Context())
	if l.export.flush(t.Context()); len(got) != 0 || len(h.store.records(t)) != many {
		t.Fatalf("while the collector refuses, it has %d records and the state %d", len(got), len(h.store.records(t)))
	}
	token("right")
	l.export.flush(t.Context())
	commit(many + 1) // goes out at the stop
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := l.Run(stopped); err != nil || len(got) != many+1 {
		t.Fatalf("%d records, %v", len(got), err)
	}
	if first := <-got; !strings.Contains(first, `"group":"shop","revision":1,`) {
		t.Error(first)
	}
}

func TestExporter_DropsRejectedRecordsAndObeysRetryAfter(t *testing.T) {
	var requests atomic.Int32
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		switch requests.Add(1) {
		case 1:
			http.Error(w, "malformed", http.StatusBadRequest)
		case 2:
			_, _ = io.WriteString(w, "\x0a\x0b\x08\x01\x12\x07too old") // partial_success
		default:
			w.Header().Set("Retry-After", "300")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	defer collector.Close()
	var said strings.Builder
	e, err := newExporter(Config{OTLP: collector.URL, Logger: slog.New(slog.NewTextHandler(&said, nil))})
	if err != nil {
		t.Fatal(err)
	}
	for range 4 {
		e.add([]*musterv1.AuditRecord{{Author: "ann"}})
		e.flush(t.Context())
	}
	if kept := e.records + len(e.queue); requests.Load() != 3 || kept != 2 || !strings.Contains(said.String(), "malformed") || !strings.Contains(said.String(), "too old") {
		t.Errorf("%d requests, %d records kept; want 3 and 2, and both causes in:\n%s", requests.Load(), kept, &said)
	}
}

func TestExporter_KeepsTheNeighboursOfARefusedRecord(t *testing.T) {
	var stored atomic.Int32
	collector := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if strings.Contains(string(body), "poison") {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		stored.Add(int32(strings.Count(string(body), `"neighbour"`)))
	}))
	defer collector.Close()
	e, err := newExporter(Config{OTLP: collector.URL, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	e.add([]*musterv1.AuditRecord{{Author: "neighbour"}, {Author: "poison"}, {Author: "neighbour"}})
	e.flush(t.Context())
	if stored.Load() != 2 || e.records != 0 {
		t.Errorf("%d records were stored and %d kept, want 2 and 0", stored.Load(), e.records)
	}
}
