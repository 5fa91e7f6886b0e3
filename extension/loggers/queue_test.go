package loggers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/goleak"

	"github.com/musterhq/muster/extension"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// counts are a queue's metrics.
type counts struct{ sent, full, failed, pending int }

func (q *queue) counts() counts {
	read := func(metric prometheus.Metric) int {
		var m dto.Metric
		_ = metric.Write(&m)
		return int(m.GetCounter().GetValue() + m.GetGauge().GetValue())
	}
	return counts{read(q.sent), read(q.full), read(q.failed), read(q.waiting)}
}

func hang(ctx context.Context, _ []entry) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestQueue(t *testing.T) {
	for _, c := range []struct {
		name           string
		batching       batching
		entries, bytes int
		every, deadFor time.Duration
		hangs          bool
		tries          []string // entries@time
		want           counts
	}{
		{name: "a full batch leaves at once, the rest when nothing follows", batching: batching{Size: 2}, entries: 5,
			tries: []string{"2@0s", "2@0s", "1@5s"}, want: counts{sent: 5}},
		{name: "a trickle does not hold a batch back", batching: batching{Size: 9}, entries: 4, every: 4 * time.Second,
			tries: []string{"3@10s", "1@17s"}, want: counts{sent: 4}},
		{name: "a batch leaves before it is too long", batching: batching{Size: 9}, entries: 3, bytes: 400 << 10,
			tries: []string{"2@0s", "1@5s"}, want: counts{sent: 3}},
		{name: "retries outlast an outage", batching: batching{Size: 2, Retries: 5, Delay: 2}, entries: 2, deadFor: 3 * time.Second,
			tries: []string{"2@0s", "2@2s", "2@4s"}, want: counts{sent: 2}},
		{name: "a batch is dropped after its retries", batching: batching{Size: 2, Retries: 1, Delay: 2}, entries: 2, deadFor: time.Hour,
			tries: []string{"2@0s", "2@2s"}, want: counts{failed: 2}},
		{name: "a store that hangs fills the buffer", batching: batching{Size: 1000}, entries: 130, hangs: true,
			tries: []string{"50@0s", "50@3s"}, want: counts{failed: 100, full: 30}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var mu sync.Mutex
				var tries []string
				began := time.Now()
				c.batching.Inactive, c.batching.Longest = 5, 10
				q := newSet(extension.New(extension.Env{})).newQueue("test", c.batching, store{
					timeout: 3 * time.Second, senders: 1, batchBytes: batchBytes, close: func() {},
					send: func(ctx context.Context, batch []entry) error {
						mu.Lock()
						tries = append(tries, fmt.Sprintf("%d@%v", len(batch), time.Since(began)))
						mu.Unlock()
						if c.hangs {
							return hang(ctx, batch)
						}
						if time.Since(began) < c.deadFor {
							return errors.New("dead")
						}
						return nil
					},
				})
				for range c.entries {
					q.add(entry{text: make([]byte, c.bytes)}, 100)
					time.Sleep(c.every)
				}
				if waited := time.Since(began) - time.Duration(c.entries)*c.every; waited != 0 {
					t.Errorf("requests waited for %v", waited)
				}
				time.Sleep(time.Minute)
				q.close()
				if got := q.counts(); got != c.want || !slices.Equal(tries, c.tries) {
					t.Errorf("%+v after %v, want %+v after %v", got, tries, c.want, c.tries)
				}
			})
		})
	}
}

func TestQueue_DeadStoresHoldLimitedBytesAndDoNotHoldUpTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, mebibyte := newSet(extension.New(extension.Env{})), entry{text: make([]byte, 1<<20-1)}
		var queues []*queue
		for i, held := range []int{32, 32, 32, 32, 0} {
			q := s.newQueue(fmt.Sprint(i), batching{Size: 1, Retries: 1000}, store{timeout: time.Hour, senders: 2, send: hang, close: func() {}})
			for range 40 {
				q.add(mebibyte, defaultPending)
			}
			if got, want := q.counts(), (counts{pending: held, full: 40 - held}); got != want {
				t.Errorf("logger %d: %+v, want %+v", i, got, want)
			}
			queues = append(queues, q)
		}
		for _, q := range queues {
			began := time.Now()
			q.close()
			if got := q.counts(); time.Since(began) > flushTimeout || got.failed+got.full != 40 {
				t.Errorf("%+v after %v", got, time.Since(began))
			}
		}
		if n := s.bytes.Load(); n != 0 {
			t.Errorf("%d bytes are still counted", n)
		}
	})
}
