package plugins

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/wire"
)

func TestDecoding_LargeBodiesWaitAndSmallOnesDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := decoding{semaphore.NewWeighted(wire.MaxBody)}
		try := func(size int, decode func() error) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return d.inTurn(ctx, &extension.Request{}, make([]byte, size), decode)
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

func TestDecoding_BodiesAboveTheReservationGoAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, r := decoding{semaphore.NewWeighted(wire.MaxBody)}, &extension.Request{}
		extension.New(extension.Env{Memory: 256 << 20}).LargeBodies().Allow(r, "100000000")
		try := func(body string, decode func() error) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return d.inTurn(ctx, r, []byte(body), decode)
		}
		longest, nothing := strings.Repeat("x", int(r.BodyLimit())), func() error { return nil }
		err := try(longest, func() error {
			for name, c := range map[string]struct {
				body string
				want error
			}{
				"a smaller body":      {longest[:wire.MaxBody], nil},
				"another large one":   {longest[:wire.MaxBody+1], context.DeadlineExceeded},
				"one with many items": {strings.Repeat("0,", wire.MaxBody), extension.ErrTooLarge},
			} {
				if err := try(c.body, nothing); !errors.Is(err, c.want) {
					t.Errorf("%s beside it: %v, want %v", name, err, c.want)
				}
			}
			return nil
		})
		if err = errors.Join(err, try(longest, nothing)); err != nil || len(longest) != 8<<20 {
			t.Errorf("a body of %d bytes: %v", len(longest), err)
		}
	})
}
