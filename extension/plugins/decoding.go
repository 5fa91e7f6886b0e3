package plugins

import (
	"context"
	"runtime"
	"runtime/debug"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/wire"
)

const (
	// smallBody is decoded too quickly for many to overlap.
	smallBody = 4 << 10
	// memoryPerByte is how much of Go's memory limit allows for one byte that is being decoded.
	memoryPerByte = 256
)

// decoding bounds the bytes of the bodies that are decoded at once. A decoded body can take fifty times its size, and
// the scheduler would interleave any number of them. The zero value has no bound.
type decoding struct{ room *semaphore.Weighted }

// newDecoding allows for one body of the largest size on each processor, or for fewer under a memory limit.
func newDecoding() decoding {
	bytes := min(int64(runtime.GOMAXPROCS(0))*wire.MaxBody, debug.SetMemoryLimit(-1)/memoryPerByte)
	return decoding{semaphore.NewWeighted(max(bytes, wire.MaxBody))}
}

// inTurn calls decode when there is room for the body. decode must only compute. If ctx ends first, inTurn
// returns its error.
func (d decoding) inTurn(ctx context.Context, body []byte, decode func() error) error {
	if size := int64(min(len(body), wire.MaxBody)); d.room != nil && size > smallBody {
		if err := d.room.Acquire(ctx, size); err != nil {
			return err
		}
		defer d.room.Release(size)
	}
	return decode()
}
