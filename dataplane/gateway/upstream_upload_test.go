package gateway

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/musterhq/muster/internal/testseed"
)

const openUpload = "PUT / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n"

// takeOver reads the first piece of openUpload, sends a text, and closes the connection once the gateway has.
func takeOver(w http.ResponseWriter, r *http.Request, text string) {
	_, _ = io.ReadFull(r.Body, make([]byte, len("first")))
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return
	}
	defer conn.Close()
	if text != "" {
		_, _ = io.WriteString(conn, text)
		_, _ = io.Copy(io.Discard, conn)
	}
}

func TestUpload_EndsWithTheNodeWhileTheClientPauses(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		sends string
		want  int
	}{
		"the node dies":               {"", 503},
		"a malformed response":        {"nonsense\r\n\r\n", 502},
		"a refusal":                   {"HTTP/1.1 413 No\r\nContent-Length: 0\r\n\r\n", 413},
		"a response without a length": {"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", 200},
	} {
		t.Run(name, func(t *testing.T) {
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { takeOver(w, r, test.sends) }))
			t.Cleanup(node.Close)
			client := newLab(t, append(edsCluster("c", node.URL), catchAll(to("/", "c")))...).dial()
			client.send(openUpload)
			if got := client.answer().status; got != test.want {
				t.Errorf("status %d, want %d", got, test.want)
			}
			client.closed()
		})
	}
}

func TestUpload_IsRetriedWhileTheClientPauses(t *testing.T) {
	t.Parallel()
	for name, firstSends := range map[string]string{
		"the node dies":                    "",
		"a 503":                            "HTTP/1.1 503 No\r\nContent-Length: 0\r\n\r\n",
		"a 503 that waits for the request": "HTTP/1.1 503 No\r\nTransfer-Encoding: chunked\r\n\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			var tries atomic.Int64
			retried := make(chan struct{})
			node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if tries.Add(1) == 1 {
					takeOver(w, r, firstSends)
					return
				}
				close(retried)
				whole, _ := io.ReadAll(r.Body)
				_, _ = w.Write(whole)
			}))
			t.Cleanup(node.Close)
			retry := options(`{"retryPolicy":{"retryOn":"5xx","numRetries":1}}`)
			client := newLab(t, res("c", clusterOf("c", retry)), assignmentOf("c", node.URL), catchAll(to("/", "c"))).dial()
			client.send(openUpload)
			<-retried
			client.send("6\r\nsecond\r\n0\r\n\r\n")
			if a := client.answer(); a.status != 200 || a.body != "firstsecond" {
				t.Errorf("%d %q", a.status, a.body)
			}
		})
	}
}

func TestUpload_TryIsNotIdleWhileItConnects(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // nothing accepts, so the handshake gets no response
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	slow := func(c *cfg, _ *opts) { c.ConnectTimeout = durationpb.New(300 * time.Millisecond) }
	l := newLab(t, res("c", clusterOf("c", tlsTo(`{}`), slow, options(apiRetry))), assignmentOf("c", silent.Addr().String()),
		catchAll(to("/", "c", `,"retryPolicy":{"perTryIdleTimeout":"0.01s"}`)))
	if a := l.do("POST", "/", body("x")); a.status != 503 || !strings.HasSuffix(a.body, "retried and the latest reset reason: connection timeout") {
		t.Errorf("%d %q", a.status, a.body)
	}
}

func TestUpload_ClientThatSendsFirstGetsItsRefusal(t *testing.T) {
	t.Parallel()
	client := newLab(t, catchAll(`{"match":{"prefix":"/"},"directResponse":{"status":401}}`)).dial()
	client.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 20000000\r\n\r\n" + strings.Repeat("x", 20e6))
	resp, err := http.ReadResponse(client.Reader, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusUnauthorized || !resp.Close {
		t.Errorf("status %d, Connection: close is %t", resp.StatusCode, resp.Close)
	}
}

// The connection of a response without a body is free before its try returns. The race detector judges.
func TestDirect_TrySharesNothingWithTheNextRequest(t *testing.T) {
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	t.Cleanup(node.Close)
	l := newLab(t, append(edsCluster("c", node.URL), catchAll(to("/", "c")))...)
	var clients sync.WaitGroup
	for range 8 {
		clients.Go(func() {
			for range 50 {
				if a, err := l.try("GET", "/"); a.status != http.StatusNoContent {
					t.Errorf("status %d, %v", a.status, err)
				}
			}
		})
	}
	clients.Wait()
}

// The node can respond and close the connection before net/http's last read of the body.
func TestReplay_EOFOutlastsTheConnection(t *testing.T) {
	b := &replay{src: strings.NewReader("x"), limit: keepForReconnect, progress: func() {}}
	r, err := b.reader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(r); string(got) != "x" || err != nil {
		t.Fatalf("read %q, %v", got, err)
	}
	r.cancel(errReset) // as upstreamConn.Close does
	if n, err := r.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
		t.Errorf("read %d bytes, %v; want EOF", n, err)
	}
}

// halfClosing is a pipe with CloseWrite.
type halfClosing struct{ net.Conn }

func (halfClosing) CloseWrite() error { return nil }

func TestLingeringConn_DiscardsWithinLimits(t *testing.T) {
	for name, test := range map[string]struct{ pause, want time.Duration }{
		"a silent client":    {time.Minute, 5 * time.Second},
		"a trickling client": {4 * time.Second, 30 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			done := make(chan struct{})
			go func() {
				defer close(done)
				for err := error(nil); err == nil; _, err = far.Write([]byte("x")) {
					time.Sleep(test.pause)
				}
			}()
			client, began := &clientConn{Conn: halfClosing{near}, on: &acceptor{}}, time.Now()
			if err := (lingeringConn{client, client}).CloseWrite(); err != nil || time.Since(began) != test.want {
				t.Errorf("%s: %v after %v, want %v", name, err, time.Since(began), test.want)
			}
			_ = near.Close()
			<-done
		})
	}
}

func TestReplay_EachTryReadsTheSameBytes(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Value(), 0))
	for range 300 {
		whole := make([]byte, random.IntN(100<<10))
		for i := range whole {
			whole[i] = byte(random.Uint32())
		}
		src := []io.Reader{bytes.NewReader(whole), iotest.DataErrReader(bytes.NewReader(whole))}[random.IntN(2)]
		b := &replay{src: src, limit: max(1, len(whole)>>random.IntN(3)+random.IntN(3)-1), progress: func() {}, small: random.IntN(2) == 0}
		for tries := 3; ; tries-- {
			r, err := b.reader(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(io.LimitReader(r, int64(random.IntN(len(whole)+1))))
			if fits := b.received() <= int64(b.limit); tries > 0 && b.rewind() != fits {
				t.Fatalf("%d bytes with a limit of %d: rewind is %t", b.received(), b.limit, !fits)
			} else if tries > 0 && fits {
				_ = r.Close()
				continue
			}
			rest, restErr := io.ReadAll(r)
			if err := errors.Join(err, restErr); err != nil || !bytes.Equal(append(got, rest...), whole) {
				t.Fatalf("%d of %d bytes with a limit of %d: %v", len(got)+len(rest), len(whole), b.limit, err)
			}
			break
		}
	}
}

// Long bodies change buffers on their way, and each kind of client and length has its own.
func TestForward_LongUploadsArriveUnchanged(t *testing.T) {
	t.Parallel()
	up := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		digest := sha256.New()
		_, _ = io.Copy(digest, r.Body)
		_, _ = w.Write(digest.Sum(nil))
	}))
	t.Cleanup(up.Close)
	l := newLab(t, append(edsCluster("c", up.URL), catchAll(to("/retried", "c", `,"retryPolicy":{"retryOn":"connect-failure"}`), to("/", "c")))...)
	data := make([]byte, 3<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for _, http2 := range []bool{false, true} {
		client := &http.Transport{Protocols: new(http.Protocols)}
		client.Protocols.SetHTTP1(!http2)
		client.Protocols.SetUnencryptedHTTP2(http2)
		defer client.CloseIdleConnections()
		for _, size := range []int{keepForReconnect, keepForReconnect + 1, keepForReconnect + 2, sizedUploadBuffer + 1, keepForRetry + 2, len(data)} {
			for _, path := range []string{"/", "/retried"} {
				for _, length := range []int{size, -1} {
					req, _ := http.NewRequestWithContext(t.Context(), http.MethodPut, l.base+path, bytes.NewReader(data[:size]))
					req.ContentLength = int64(length)
					resp, err := client.RoundTrip(req)
					if err != nil {
						t.Fatal(err)
					}
					got, err := io.ReadAll(resp.Body)
					_ = resp.Body.Close()
					if want := sha256.Sum256(data[:size]); err != nil || !bytes.Equal(got, want[:]) {
						t.Errorf("%s %s, %d bytes with the length %d: the node got other bytes: %v", resp.Proto, path, size, length, err)
					}
				}
			}
		}
	}
}
