package httpapi

import (
	"context"
	"crypto/x509"
	"net/http"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/slots"
)

const (
	// bodyTimeout bounds the time in which a client sends the body of a request.
	bodyTimeout = time.Minute
	// writeTimeout is how long a client may take to accept writeChunk bytes of a response.
	writeTimeout = 30 * time.Second
	writeChunk   = 256 << 10
	// callTimeout bounds a unary gRPC call.
	callTimeout = 2 * time.Minute
)

// Guard disconnects clients that stall while they send a body or receive a response, ends requests
// when their client certificate expires, and keeps responses from being cached or sniffed. With
// [Authenticate] it bounds the large bodies of each caller, which take many times their size once decoded.
func Guard(next http.Handler) http.Handler {
	var large slots.Pool[string]
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		paced := &pacedWriter{ResponseWriter: w, control: http.NewResponseController(w)}
		defer paced.extend() // for what net/http has buffered
		if r.ContentLength != 0 {
			// net/http clears the deadline at the end of the body. It also covers a body that next does not read.
			_ = paced.control.SetReadDeadline(time.Now().Add(bodyTimeout))
		}
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		if r.TLS != nil && len(r.TLS.VerifiedChains) > 0 {
			first := slices.MinFunc(r.TLS.VerifiedChains[0], func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
			ctx, cancel := context.WithDeadline(r.Context(), first.NotAfter)
			defer cancel()
			if time.Now().After(first.NotAfter) {
				w.Header().Set("Connection", "close")
				writeError(paced, status.Error(codes.Unauthenticated, "the client certificate of this connection has expired: reconnect with a new one"))
				return
			}
			r = r.WithContext(ctx)
		}
		if ctx := r.Context(); r.ContentLength < 0 || r.ContentLength > slots.Large {
			var free func()
			defer func() {
				if free != nil {
					free()
				}
			}()
			r = r.WithContext(context.WithValue(ctx, admitKey{}, func(caller string) (err error) {
				if free == nil {
					free, err = large.Take(ctx, caller)
					_ = paced.control.SetReadDeadline(time.Now().Add(bodyTimeout)) // the wait is not the client's fault
				}
				return err
			}))
		}
		next.ServeHTTP(paced, r)
	})
}

// admitKey is the context key of the function that waits until a caller may send a large body.
type admitKey struct{}

// pacedWriter gives each part of a response its own deadline, so that streams may last.
type pacedWriter struct {
	http.ResponseWriter
	control *http.ResponseController
}

func (w *pacedWriter) extend() { _ = w.control.SetWriteDeadline(time.Now().Add(writeTimeout)) }

func (w *pacedWriter) Write(b []byte) (written int, err error) {
	for chunk := range slices.Chunk(b, writeChunk) {
		w.extend()
		n, err := w.ResponseWriter.Write(chunk)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Unwrap is for http.ResponseController.
func (w *pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// BoundCall is the interceptor for unary calls on the in-memory connection. It limits their time,
// and their size: a message can be larger than its JSON.
func BoundCall(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	if m, ok := req.(proto.Message); ok && proto.Size(m) > MaxBody {
		return tooLarge()
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return invoke(ctx, method, req, reply, conn, opts...)
}
