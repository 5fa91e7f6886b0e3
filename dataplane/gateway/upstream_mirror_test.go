package gateway

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
)

func TestMirror_GetsAChunkedBodyThatNoNodeReads(t *testing.T) {
	got := make(chan string, 1)
	mirror := labBefore(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got <- string(body)
	})
	l := newLab(t, append(append(edsCluster("dead", "127.0.0.1:1"), edsCluster("m", mirror.base)...),
		catchAll(to("/", "dead", `,"requestMirrorPolicies":[{"cluster":"m","disableShadowHostSuffixAppend":true}]`)))...)
	l.gw.finishTimeout = headerTimeout
	c := l.dial()
	c.send("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n" + chunkedAB)
	if a := c.answer(); a.status != http.StatusServiceUnavailable {
		t.Errorf("got %d", a.status)
	}
	if body := <-got; body != "ab" {
		t.Errorf("the mirror got %q", body)
	}
}

func TestBodyCopy_IsDroppedWhenTheMirrorFallsBehind(t *testing.T) {
	var unsent atomic.Int64
	unsent.Store(maxUnsent - 3)
	b := &bodyCopy{unsent: &unsent, left: -1}
	b.changed.L = &b.mu
	sent, err := io.ReadAll(copiedBody{io.NopCloser(strings.NewReader("four")), b})
	if string(sent) != "four" || err != nil {
		t.Errorf("the upstream got %q, %v", sent, err)
	}
	if _, err := io.ReadAll(b); !errors.Is(err, io.ErrClosedPipe) || unsent.Load() != maxUnsent-3 {
		t.Errorf("the copy ends with %v, and %d bytes stay counted", err, unsent.Load()-(maxUnsent-3))
	}
}
