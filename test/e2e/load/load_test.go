package load

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/test/e2e/upstream"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestLoad_ReportsWrongAnswers(t *testing.T) {
	b, err := upstream.Start(upstream.Config{Name: "a"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	l := Start(t.Context(), 5*time.Millisecond, Request{Name: "one", Addr: b.Addr(), Host: "x.test", Path: "/"})
	// Of two more requests, the second began after the call.
	awaitResponses := func() {
		for want := l.Report().Sent + 2; l.Report().Sent < want; {
			time.Sleep(time.Millisecond)
		}
	}
	awaitResponses()
	if r := l.Report(); r.Sent == 0 || r.Failed != 0 || r.Connections != 1 {
		t.Errorf("while all is well: %+v", r)
	}
	for _, bad := range []upstream.Behaviour{{Status: 500}, {Drop: true}} {
		if err := b.Set(bad); err != nil {
			t.Fatal(err)
		}
		awaitResponses()
	}
	r := l.Stop()
	all := strings.Join(r.Failures, "\n")
	if !strings.Contains(all, "status 500, want 200") || !strings.Contains(all, "EOF") {
		t.Errorf("a wrong status and a dropped connection: %+v", r)
	}
	if len(r.Failures) != min(r.Failed, 100) {
		t.Errorf("%d failures are described, %d were counted", len(r.Failures), r.Failed)
	}
}

func TestLoad_CountsAConnectionThatWasClosedWhileIdle(t *testing.T) {
	s := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(s.Close)
	l := Start(t.Context(), 20*time.Millisecond, Request{Addr: s.Listener.Addr().String(), Host: "x.test", Path: "/", Want: http.StatusNotFound})
	defer l.Stop()
	for closes := 0; l.Report().Connections < 2; closes++ {
		if closes == 20 {
			t.Fatalf("no reconnection was counted: %+v", l.Report())
		}
		for want := l.Report().Sent + 2; l.Report().Sent < want; {
			time.Sleep(time.Millisecond)
		}
		s.CloseClientConnections()
	}
}
