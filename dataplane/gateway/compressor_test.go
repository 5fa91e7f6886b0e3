package gateway

import (
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/andybalholm/brotli"
)

func decoderOf(t *testing.T, e encoding, body io.Reader) io.Reader {
	t.Helper()
	if e.name == "br" {
		return brotli.NewReader(body)
	}
	r, err := gzip.NewReader(body)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestCompressors_AUsedOneKeepsNothingOfItsLastBody(t *testing.T) {
	var pools compressors
	random := rand.New(rand.NewPCG(1, 2))
	for _, e := range []encoding{{"gzip", 1, 0}, {"gzip", 6, 0}, {"gzip", 9, 0}, {"br", 0, 19}, {"br", 1, 0}, {"br", 6, 19}, {"br", 6, 10}, {"br", 10, 16}} {
		for _, size := range []int{20_000, 0, 25, 150_000, 3000, 3000} {
			var text strings.Builder
			for text.Len() < size {
				fmt.Fprintf(&text, "order %d of customer %d, ", random.IntN(1000), random.IntN(10))
			}
			want, sent := text.String(), httptest.NewRecorder()
			w := pools.wrap(sent, e)
			_, _ = io.WriteString(w, want[:size/3])
			if err := w.FlushError(); err != nil {
				t.Fatal(err)
			}
			early := make([]byte, size/3)
			if _, err := io.ReadFull(decoderOf(t, e, strings.NewReader(sent.Body.String())), early); err != nil || string(early) != want[:size/3] {
				t.Fatalf("%v, %d bytes: a flush has not sent what was written: %v", e, size, err)
			}
			_, _ = io.WriteString(w, want[size/3:])
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			if got, err := io.ReadAll(decoderOf(t, e, sent.Body)); err != nil || string(got) != want {
				t.Fatalf("%v: got %d of %d bytes: %v", e, len(got), len(want), err)
			}
		}
	}
}

// The gateway flushes after the end of a response, before it reads the rest of the request.
func TestCompressors_AClosedWriterLeavesTheNextResponseAlone(t *testing.T) {
	var pools compressors
	e, sent := encoding{name: "gzip", level: 1}, httptest.NewRecorder()
	first := pools.wrap(httptest.NewRecorder(), e)
	_ = first.Close()
	second := pools.wrap(sent, e)
	if _, err := io.WriteString(first, "first"); err == nil || first.FlushError() != nil || first.Close() != nil || sent.Body.Len() > 0 {
		t.Errorf("the next response has %d bytes; the write returned %v", sent.Body.Len(), err)
	}
	_, _ = io.WriteString(second, "second")
	_ = second.Close()
	if got, err := io.ReadAll(decoderOf(t, e, sent.Body)); err != nil || string(got) != "second" {
		t.Errorf("got %q: %v", got, err)
	}
}
