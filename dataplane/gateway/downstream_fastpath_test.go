package gateway

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/dataplane/gateway/internal/http1"
	"github.com/musterhq/muster/internal/testmode"
)

func usual(path string) string { return "GET " + path + " HTTP/1.1\r\nHost: a\r\n\r\n" }

func posted(path, body string) string {
	return fmt.Sprintf("POST %s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", path, len(body), body)
}

// listenWithTLS adds the listener `https`, and returns a function that connects to it.
func (l *lab) listenWithTLS() func() *rawConn {
	ca := newAuthority(l.T, "ca")
	l.apply(ca.certificate(l.T, "ssl/1", "one", "a"), httpsListener(chain("ssl/1", "", "a")))
	return func() *rawConn {
		conn, err := l.dialTLS(&tls.Config{ServerName: "a", RootCAs: ca.pool()})
		if err != nil {
			l.Fatal(err)
		}
		l.Cleanup(func() { _ = conn.Close() })
		return &rawConn{l.T, conn, bufio.NewReader(conn)}
	}
}

// labBefore starts a gateway that sends all requests to a handler.
func labBefore(t *testing.T, handler http.HandlerFunc) *lab {
	up := httptest.NewServer(handler)
	t.Cleanup(up.Close)
	return newLab(t, append(edsCluster("c", up.URL), catchAll(to("/", "c")))...)
}

func TestFastPath_HandsOverWithoutLosingPipelinedRequests(t *testing.T) {
	l := labBefore(t, func(w http.ResponseWriter, r *http.Request) {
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
	})
	long := strings.Repeat("x", http1.MaxDirectBody+1)
	for _, c := range []*rawConn{l.dial(), l.listenWithTLS()()} {
		c.send(posted("/slow", "ly"))
		c.answer()
		c.send(usual("/slow") + posted("/slow", "er") + usual("/chunked") + usual("/empty") + posted("/", usual("/body")) + posted("/", long) + usual("/last"))
		for _, want := range []string{"/slow", "/slower", "/chunked", "", "/" + usual("/body"), "/" + long, "/last"} {
			if got := c.answer().body; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	}
}

func TestFastPath_KnowsWhatTheHandshakeVerified(t *testing.T) {
	ca, clients := newAuthority(t, "ca"), newAuthority(t, "clients")
	l := newLab(t, catchAll(tag("it", `{"prefix":"/"}`)))
	unverified := l.listenWithTLS()()
	unverified.send(usual("/"))
	unverified.answer()
	l.apply(ca.certificate(t, "ssl/1", "one", "a"), clients.validation("ssl/1/ca"), httpsListener(chain("ssl/1", "ssl/1/ca", "a")))
	conn, err := l.dialTLS(&tls.Config{ServerName: "a", RootCAs: ca.pool(), Certificates: []tls.Certificate{clients.pair(t, "client")}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for want, c := range map[int]*rawConn{http.StatusMisdirectedRequest: unverified, http.StatusOK: {t, conn, bufio.NewReader(conn)}} {
		c.send(posted("/", "hello"))
		if got := c.answer().status; got != want {
			t.Errorf("got %d, want %d", got, want)
		}
	}
}

func TestFastPath_LateBodyIsForwarded(t *testing.T) {
	l := newLab(t, append(edsCluster("c", echo(t, "a").URL), catchAll(to("/", "c")))...)
	for scheme, c := range map[string]*rawConn{"http": l.dial(), "https": l.listenWithTLS()()} {
		for _, pause := range []time.Duration{0, bodyWait, 10 * bodyWait, 0} {
			c.send(strings.TrimSuffix(posted("/", "hello"), "llo"))
			time.Sleep(pause)
			c.send("llo")
			if a := c.answer(); a.seen == nil || a.seen.Body != "hello" || a.seen.Header.Get("X-Forwarded-Proto") != scheme {
				t.Errorf("%s after %v: got %d %q", scheme, pause, a.status, a.body)
			}
		}
	}
}

func TestFastPath_UnreadBodyIsNoRequest(t *testing.T) {
	l := newLab(t, slices.Concat(edsCluster("early", earlyServer(t, "/")), edsCluster("empty"), []named{catchAll(
		tag("smuggled", `{"prefix":"/smuggled"}`), tag("next", `{"prefix":"/next"}`), to("/early", "early"), to("/empty", "empty"),
	)})...)
	for _, c := range []*rawConn{l.dial(), l.listenWithTLS()()} {
		for path, want := range map[string]int{"/early": 418, "/empty": 503, "/none": 404} {
			c.send(posted(path, usual("/smuggled")) + usual("/next"))
			if status, route := c.answer().status, c.answer().header.Get("X-Route"); status != want || route != "next" {
				t.Errorf("%s: got %d, then route %q", path, status, route)
			}
		}
	}
}

func TestFastPath_BodyIsSentAgainOnlyByPolicy(t *testing.T) {
	bodies := make(chan string, 10)
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
		switch r.URL.Path {
		case "/drop":
			panic(http.ErrAbortHandler)
		case "/retried":
			w.WriteHeader(http.StatusInternalServerError)
		}
	}))
	t.Cleanup(up.Close)
	c := newLab(t, append(edsCluster("c", up.URL), catchAll(
		to("/retried", "c", `,"retryPolicy":{"retryOn":"5xx","numRetries":2}`),
		to("/", "c", `,"retryPolicy":{"retryOn":"connect-failure,reset-before-request","numRetries":2}`),
	))...).dial()
	for _, step := range []struct {
		path          string
		status, tries int
	}{{"/keep", 200, 1}, {"/drop", 503, 1}, {"/retried", 500, 3}} {
		c.send(posted(step.path, "hello"))
		if status := c.answer().status; status != step.status || len(bodies) != step.tries {
			t.Errorf("%s: %d after %d tries, want %d after %d", step.path, status, len(bodies), step.status, step.tries)
		}
		for len(bodies) > 0 {
			if got := <-bodies; got != "hello" {
				t.Errorf("%s: the upstream got %q", step.path, got)
			}
		}
	}
}

func TestFastPath_MirrorGetsTheBody(t *testing.T) {
	bodies := make(chan string, 2)
	mirror := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		bodies <- string(body)
	}))
	t.Cleanup(mirror.Close)
	const mirrored = `,"requestMirrorPolicies":[{"cluster":"m","disableShadowHostSuffixAppend":true}]`
	c := newLab(t, slices.Concat(edsCluster("c", echo(t, "a").URL), edsCluster("empty"), edsCluster("m", mirror.URL),
		[]named{catchAll(to("/empty", "empty", mirrored), to("/", "c", mirrored))})...).dial()
	for _, path := range []string{"/", "/empty"} {
		c.send(posted(path, "hello"))
		c.answer()
		select {
		case got := <-bodies:
			if got != "hello" {
				t.Errorf("%s: the mirror got %q", path, got)
			}
		case <-time.After(time.Minute):
			t.Errorf("%s: the mirror got nothing", path)
		}
	}
}

func TestFastPath_ClientThatHangsUpEndsItsRequest(t *testing.T) {
	steps := make(chan bool)
	l := labBefore(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		steps <- true
		select {
		case <-r.Context().Done():
			steps <- true
		case <-time.After(time.Minute):
			steps <- false
		}
	})
	secure := l.listenWithTLS()
	for _, request := range []string{usual("/"), posted("/", "hello")} {
		for _, c := range []*rawConn{l.dial(), secure()} {
			c.send(request)
			<-steps
			_ = c.Close()
			if !<-steps {
				t.Errorf("the upstream still has %q", request)
			}
		}
	}
}

func TestFastPath_DrainEndsConnectionsAfterTheirRequests(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	steps := make(chan struct{})
	l := labBefore(t, func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/held" {
			steps <- struct{}{}
			<-steps
		}
	})
	l.gw.cfg.DrainTimeout = time.Minute
	for listener, dial := range map[string]func() *rawConn{"http": l.dial, "https": l.listenWithTLS()} {
		idle, busy := dial(), dial()
		idle.send(usual("/"))
		idle.answer()
		busy.send(posted("/held", "hello"))
		<-steps
		l.apply(gone(listener, httpListener()))
		idle.closed()
		steps <- struct{}{}
		if got := busy.answer().status; got != http.StatusOK {
			t.Errorf("%s: the request in flight got %d", listener, got)
		}
		busy.closed()
	}
}
