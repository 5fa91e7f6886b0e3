package gateway

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
)

// pacedReader returns at most sizes[i] bytes in its ith read, and the last bytes together with end.
type pacedReader struct {
	rest    []byte
	sizes   []int
	end     error
	offered []int // the buffer of each read
}

func (r *pacedReader) Read(p []byte) (int, error) {
	n := copy(p[:min(len(p), r.sizes[len(r.offered)])], r.rest)
	r.rest, r.offered = r.rest[n:], append(r.offered, len(p))
	if len(r.offered) == len(r.sizes) {
		return n, r.end
	}
	return n, nil
}

func TestCopyTunnel_HasALargeBufferOnlyWhileDataKeepsComing(t *testing.T) {
	const small, large = idleBuffer, bufferSize
	data := make([]byte, 1<<17)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	for _, end := range []error{io.EOF, io.ErrUnexpectedEOF} {
		from := &pacedReader{rest: data, sizes: []int{5, small, large, 16 << 10, 100, 5, small}, end: end}
		var to bytes.Buffer
		reads := 0
		err := copyTunnel(&to, from, &buffers{}, func() { reads++ })
		if errors.Is(end, io.EOF) != (err == nil) || reads != len(from.sizes) || !bytes.Equal(to.Bytes(), data[:len(data)-len(from.rest)]) {
			t.Errorf("%v: copied %d bytes in %d reads: %v", end, to.Len(), reads, err)
		}
		if want := []int{small, small, large, large, large, small, small}; !slices.Equal(from.offered, want) {
			t.Errorf("read into %v, want %v", from.offered, want)
		}
	}
}
