package gateway

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testwait"
)

// uploading returns the two ends of a connection, of which the first is read ahead.
func uploading(t *testing.T) (r *readAhead, near, far net.Conn) {
	t.Helper()
	if !canPeek {
		t.Skip("this system reads nothing ahead")
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if far, err = net.Dial("tcp", l.Addr().String()); err == nil {
		near, err = l.Accept()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	r = &readAhead{}
	r.uploads.Add(1)
	return r, near, far
}

func TestReadAhead_ChargesOnlyWhileItHoldsInput(t *testing.T) {
	r, near, far := uploading(t)
	a, b := &admission{}, make([]byte, 2)
	expect := func(text string, want error, charged int64) {
		t.Helper()
		if n, err := r.read(b, near, a); string(b[:n]) != text || !errors.Is(err, want) || a.charged.Load() != charged {
			t.Fatalf("got %q, %v with %d bytes charged, want %q, %v with %d", b[:n], err, a.charged.Load(), text, want, charged)
		}
	}
	_, _ = io.WriteString(far, "abc")
	expect("ab", nil, aheadCost)
	expect("c", nil, 0)

	_ = near.SetReadDeadline(past)
	expect("", os.ErrDeadlineExceeded, 0)
	_ = near.SetReadDeadline(deadlineIn(0))

	a.maxMemory = aheadCost // none is to spare
	_, _ = io.WriteString(far, "def")
	expect("de", nil, 0)
	a.maxMemory = 0
	_ = far.Close()
	expect("f", nil, 0)
	expect("", io.EOF, 0)
}

func TestReadAhead_CloseEndsTheChargeAndTheWait(t *testing.T) {
	r, near, far := uploading(t)
	a := &admission{}
	_, _ = io.WriteString(far, "abc")
	if _, err := r.read(make([]byte, 1), near, a); err != nil {
		t.Fatal(err)
	}
	var waiting sync.WaitGroup
	waiting.Go(r.awaitDrained)
	r.close(a)
	waiting.Wait()
	if charged := a.charged.Load(); charged != 0 {
		t.Errorf("%d bytes stay charged", charged)
	}
}

func TestReadAhead_PipelinedUploadsOverTLSArriveUnchanged(t *testing.T) {
	t.Parallel()
	l := labBefore(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		_, _ = fmt.Fprintf(w, "%x", sha256.Sum256(body))
	})
	data := make([]byte, 3<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	bodies := [][]byte{data, data[1:100], data[2 : streamWindow+3]}
	c := l.listenWithTLS()()
	var all bytes.Buffer
	for _, body := range bodies {
		fmt.Fprintf(&all, "PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	}
	c.send(all.String())
	for i, body := range bodies {
		if got, want := c.answer().body, fmt.Sprintf("%x", sha256.Sum256(body)); got != want {
			t.Errorf("request %d: the node got other bytes", i)
		}
	}
	_ = c.Close()
	l.wantNothingCharged()
}

func TestReadAhead_NodeGetsAllThatAPausingClientHasSent(t *testing.T) {
	t.Parallel()
	const sent = 300_001
	for _, http2 := range []bool{false, true} {
		arrived := make(chan struct{})
		l := labBefore(t, func(_ http.ResponseWriter, r *http.Request) {
			if _, err := io.CopyN(io.Discard, r.Body, sent); err == nil {
				close(arrived)
			}
		})
		if http2 {
			c := l.dial().http2()
			c.request(1, "/", 1<<20)
			for left := sent; left > 0; left -= 16 << 10 {
				if err := c.WriteData(1, false, make([]byte, min(left, 16<<10))); err != nil {
					t.Fatal(err)
				}
			}
		} else {
			l.listenWithTLS()().send("PUT / HTTP/1.1\r\nHost: a\r\nContent-Length: 1048576\r\n\r\n" + strings.Repeat("x", sent))
		}
		testwait.Until(t, fmt.Sprintf("the node has the bytes, HTTP/2 %t", http2), func() bool {
			select {
			case <-arrived:
				return true
			default:
				return false
			}
		})
	}
}
