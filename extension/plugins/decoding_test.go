package plugins

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/wire"
)

func TestDecoding_LargeBodiesWaitAndSmallOnesDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := decoding{semaphore.NewWeighted(wire.MaxBody)}
		try := func(size int, decode func() error) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return d.inTurn(ctx, make([]byte, size), decode)
		}
		decoded := errors.New("decoded")
		decode := func() error { return decoded }
		_ = try(wire.MaxBody, func() error {
			if err := try(smallBody, decode); !errors.Is(err, decoded) {
				t.Errorf("a small body beside a large one: %v", err)
			}
			if err := try(smallBody+1, decode); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a body for which there is no room: %v", err)
			}
			return decoded
		})
		if err := try(wire.MaxBody, decode); !errors.Is(err, decoded) {
			t.Errorf("after the first: %v", err)
		}
	})
}
