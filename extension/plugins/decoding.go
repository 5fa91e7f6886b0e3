package plugins

import (
	"bytes"
	"context"
	"runtime"
	"runtime/debug"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

const (
	// smallBody is decoded too quickly for many to overlap.
	smallBody = 4 << 10
	// memoryPerByte is how much of Go's memory limit allows for one byte that is being decoded.
	memoryPerByte = 256
	// The bytes that a decoded body takes, for each of its bytes and for each value or name.
	decodedPerByte, decodedPerValue = 6, 192
)

// decoding bounds the bytes of the bodies that are decoded at once. A decoded body can take fifty times its size, and
// the scheduler would interleave any number of them. The zero value has no bound. Large bodies take turns apart from these.
type decoding struct{ room *semaphore.Weighted }

// newDecoding allows for one body of wire.MaxBody bytes on each processor, or for fewer under a memory limit.
func newDecoding() decoding {
	size := min(int64(runtime.GOMAXPROCS(0))*wire.MaxBody, debug.SetMemoryLimit(-1)/memoryPerByte)
	return decoding{semaphore.NewWeighted(max(size, wire.MaxBody))}
}

// inTurn calls decode when there is room for the body of a request. decode must only compute. If ctx ends first, inTurn
// returns its error, and if there can never be room extension.ErrTooLarge.
func (d decoding) inTurn(ctx context.Context, r *extension.Request, body []byte, decode func() error) error {
	if len(body) > wire.MaxBody {
		return r.DecodeAlone(ctx, decodedSize(body), decode)
	}
	if size := int64(len(body)); d.room != nil && size > smallBody {
		if err := d.room.Acquire(ctx, size); err != nil {
			return err
		}
		defer d.room.Release(size)
	}
	return decode()
}

// decodedSize estimates the memory that decoding JSON or a form takes. Values cost far more than their text, so a photo in one
// string fits where a list of the same length does not. Separators within strings count too, and so do the characters
// that grow when JSON is encoded again.
func decodedSize(body []byte) int64 {
	values := 0
	for _, separator := range []byte(",:[{&<>") {
		values += bytes.Count(body, []byte{separator})
	}
	return decodedPerByte*int64(len(body)) + decodedPerValue*int64(values)
}
