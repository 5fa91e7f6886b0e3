package gateway

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func usual(path string) string { return "GET " + path + " HTTP/1.1\r\nHost: a\r\n\r\n" }

// labBefore starts a gateway that sends all requests to a handler.
func labBefore(t *testing.T, handler http.HandlerFunc) *lab {
	up := httptest.NewServer(handler)
	t.Cleanup(up.Close)
	return newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
}

func TestFastPath_HandsOverWithoutLosingPipelinedRequests(t *testing.T) {
	c := labBefore(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/slow":
			time.Sleep(3 * watchDelay)
		case "/chunked":
			w.(http.Flusher).Flush()
		case "/empty":
			w.WriteHeader(http.StatusNoContent)
		}
		_, _ = io.WriteString(w, r.URL.Path+string(body))
	}).dial()
	c.send(usual("/slow"))
	c.answer()
	c.send(usual("/slow") + usual("/chunked") + usual("/empty") + "POST /post HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\ned" + usual("/last"))
	for _, want := range []string{"/slow", "/chunked", "", "/posted", "/last"} {
		if got := c.answer().body; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFastPath_ClientThatHangsUpEndsItsRequest(t *testing.T) {
	steps := make(chan bool)
	c := labBefore(t, func(_ http.ResponseWriter, r *http.Request) {
		steps <- true
		select {
		case <-r.Context().Done():
			steps <- true
		case <-time.After(time.Minute):
			steps <- false
		}
	}).dial()
	c.send(usual("/"))
	<-steps
	_ = c.Close()
	if !<-steps {
		t.Error("the upstream still has the request")
	}
}

func TestFastPath_DrainEndsConnectionsAfterTheirRequests(t *testing.T) {
	steps := make(chan struct{})
	l := labBefore(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/held" {
			steps <- struct{}{}
			<-steps
		}
	})
	l.gw.cfg.DrainTimeout = time.Minute
	idle, busy := l.dial(), l.dial()
	idle.send(usual("/"))
	idle.answer()
	busy.send(usual("/held"))
	<-steps
	l.apply(gone("http", httpListener()))
	idle.closed()
	close(steps)
	if got := busy.answer().status; got != http.StatusOK {
		t.Errorf("the request in flight got %d", got)
	}
	busy.closed()
}

func TestAppendHeader_KeepsAValueOnItsLine(t *testing.T) {
	if got := string(appendHeader(nil, "A", "1\r\nB: 2")); got != "\r\nA: 1  B: 2" {
		t.Errorf("got %q", got)
	}
}
