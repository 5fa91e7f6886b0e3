package netlab

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// Distance is what the network does to every packet between two hosts. The zero value is a LAN.
type Distance struct {
	RoundTrip time.Duration
	Loss      float64 // the share of packets that are lost in each direction, 0 to 1
}

// queuedPackets bounds the packets under way from one host. Further ones are dropped, as by a router.
const queuedPackets = 8192

// carry reads one packet per Read, and delivers those that are not lost in order, half a round trip later.
// After a Read has failed, it returns when the queue is empty or ctx ends.
func (d Distance) carry(ctx context.Context, from io.Reader, deliver func(packet []byte)) {
	queue := make(chan chunk, queuedPackets)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(queue)
	wg.Go(func() {
		for c := range queue {
			if !sleep.For(ctx, time.Until(c.due)) {
				return
			}
			deliver(c.data)
		}
	})
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}
		if rand.Float64() < d.Loss {
			continue
		}
		select {
		case queue <- chunk{bytes.Clone(buf[:n]), time.Now().Add(d.RoundTrip / 2)}:
		default:
		}
	}
}
