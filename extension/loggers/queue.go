package loggers

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/sleep"
)

// Bounds on the entries that wait or are being sent, and on batches.
const (
	defaultPending = 8192 // entries of a logger, as in APISIX
	loggerBytes    = 32 << 20
	allBytes       = 128 << 20
	batchBytes     = 900 << 10 // Kafka and nginx take 1 MiB unless told otherwise
	datagramBytes  = 60 << 10
)

const (
	// parallelBatches keep up with small batches and a distant store.
	parallelBatches = 16
	// flushTimeout is how long a logger that ends goes on sending.
	flushTimeout = 5 * time.Second
	warnEvery    = 10 * time.Second
)

// Why entries are dropped, as the metric says.
const (
	bufferFull    = "buffer_full"
	sendFailed    = "send_failed"
	notConfigured = "not_configured"
)

// entry is a formatted record.
type entry struct {
	start, end time.Time // of the request
	// owner is the ID of the configuration that logged it.
	owner string
	// head is what the store needs beside the text: Loki's labels, Elasticsearch's action, the
	// header of syslog.
	head string
	text []byte
}

func (e entry) size() int { return len(e.head) + len(e.text) + 1 }

type batch struct {
	entries []entry
	bytes   int
}

// store is where a logger's entries go.
type store struct {
	// hosts and place say where entries end up. They contain no credentials.
	hosts []string
	place string
	// send must not change the batch. After any error but a *partial, all of it may be sent again.
	send    func(ctx context.Context, batch []entry) error
	close   func()
	timeout time.Duration
	// senders is how many batches it takes at once, batchBytes how long one may be.
	senders, batchBytes int
	// head and text, unless nil, give those of an entry.
	head func(*view) string
	text func(*view, formats) []byte
}

// partial is an error that says what became of a batch. The store has the entries that it does not count.
type partial struct {
	error
	again   []entry // may be taken later
	refused int     // never will be
	// wait is how long the store wants no batches.
	wait time.Duration
	// divisible says that one entry, or the batch's size, may have made the store refuse all of it.
	divisible bool
}

func (p *partial) Unwrap() error { return p.error }

// batching are the fields of APISIX's batch processor. Times are seconds.
type batching struct {
	Name     string  `json:"name"`
	Size     int     `json:"batch_max_size"`
	Inactive float64 `json:"inactive_timeout"`
	Longest  float64 `json:"buffer_duration"`
	Retries  int     `json:"max_retry_count"`
	Delay    float64 `json:"retry_delay"`
}

func duration(n float64, unit time.Duration) time.Duration { return time.Duration(n * float64(unit)) }

// queue collects entries in batches and sends them. It has goroutines only while it sends.
type queue struct {
	batching
	to     store
	set    *set
	log    *slog.Logger
	plugin string

	sent, full, failed prometheus.Counter
	waiting            prometheus.Gauge

	ctx     context.Context // ends flushTimeout after close began
	cancel  context.CancelFunc
	senders sync.WaitGroup

	mu          sync.Mutex
	open        batch
	first, last time.Time // when entries of open came
	timer       *time.Timer
	ready       []batch
	running     int       // senders
	entries     int       // open, ready and being sent
	bytes       int       // of those
	limit       int       // of entries, as add last got it
	notBefore   time.Time // when the store wants batches again
	overflowed  bool
	warned      time.Time
	closed      bool
}

func (s *set) newQueue(plugin string, b batching, to store) *queue {
	q := &queue{
		batching: b, to: to, set: s, plugin: plugin, log: s.host.Logger.With("plugin", plugin, "name", b.Name),
		sent: s.sent.WithLabelValues(plugin, b.Name), waiting: s.waiting.WithLabelValues(plugin, b.Name),
		full: s.dropped.WithLabelValues(plugin, b.Name, bufferFull), failed: s.dropped.WithLabelValues(plugin, b.Name, sendFailed),
	}
	q.ctx, q.cancel = context.WithCancel(context.Background())
	return q
}

// add queues an entry, or drops it if limit entries are pending. It never waits for the store.
func (q *queue) add(e entry, limit int) {
	size := e.size()
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		q.failed.Inc()
		return
	}
	if q.overflows(size, limit) {
		return
	}
	q.limit = limit
	q.account(1, size)
	if q.open.bytes+size > q.to.batchBytes {
		q.cut()
	}
	q.open = batch{append(q.open.entries, e), q.open.bytes + size}
	q.last = time.Now()
	// A batch leaves room for the entries that come while it is sent.
	if len(q.open.entries) >= min(q.Size, limit/2) {
		q.cut()
	} else if len(q.open.entries) == 1 {
		q.first = q.last
		q.timer = time.AfterFunc(q.due(), q.expire)
	}
}

// dropIfFull drops an entry that is not yet formatted, so that a store that is down saves CPU. It reports
// whether it did.
func (q *queue) dropIfFull(limit int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.overflows(0, limit)
}

// overflows reports whether an entry finds no room, and counts it then. The caller holds mu.
func (q *queue) overflows(size, limit int) bool {
	if q.entries < limit && q.bytes+size <= loggerBytes && q.set.bytes.Load()+int64(size) <= allBytes {
		return false
	}
	q.full.Inc()
	q.overflowed = true
	q.cut()
	return true
}

func (q *queue) account(entries, bytes int) {
	q.entries += entries
	q.bytes += bytes
	q.set.bytes.Add(int64(bytes))
	q.waiting.Add(float64(entries))
}

// due returns how much longer the open batch may wait.
func (q *queue) due() time.Duration {
	return min(duration(q.Inactive, time.Second)-time.Since(q.last), duration(q.Longest, time.Second)-time.Since(q.first))
}

func (q *queue) expire() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if left := q.due(); left > 0 && len(q.open.entries) > 0 {
		q.timer.Reset(left)
		return
	}
	q.cut()
}

// cut hands the open batch to the senders. The caller holds mu.
func (q *queue) cut() {
	if len(q.open.entries) == 0 {
		return
	}
	if q.timer != nil {
		q.timer.Stop()
	}
	q.ready, q.open = append(q.ready, q.open), batch{}
	if q.running < q.to.senders {
		q.running++
		q.senders.Go(func() {
			for b, more := q.next(); more; b, more = q.next() {
				q.deliver(b)
			}
		})
	}
}

func (q *queue) next() (b batch, more bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.ready) == 0 {
		q.running--
		return batch{}, false
	}
	b, q.ready[0] = q.ready[0], batch{}
	q.ready = q.ready[1:]
	return b, true
}

// deliver sends a batch until the store has it or the retries are used up.
func (q *queue) deliver(b batch) {
	left := q.handOver(q.try(b.entries, q.Retries == 0))
	for retry := 0; len(left) > 0 && retry < q.Retries && sleep.For(q.ctx, max(duration(q.Delay, time.Second), 10*time.Millisecond)); retry++ {
		left = q.handOver(q.try(left, retry == q.Retries-1))
	}
	q.failed.Add(float64(len(left)))
	q.mu.Lock()
	defer q.mu.Unlock()
	q.account(-len(b.entries), -b.bytes)
}

// try sends entries once, and returns those that are worth another try. last says that none follows.
// If a batch would be lost and one entry may be the cause, try sends its halves, and so on down to single entries.
func (q *queue) try(entries []entry, last bool) []entry {
	q.mu.Lock()
	wait := time.Until(q.notBefore)
	q.mu.Unlock()
	if !sleep.For(q.ctx, wait) {
		return entries
	}
	ctx, cancel := context.WithTimeout(q.ctx, q.to.timeout)
	defer cancel()
	err := q.to.send(ctx, entries)
	rest := &partial{}
	if err != nil && !errors.As(err, &rest) {
		rest.again = entries
	}
	if half := len(entries) / 2; half > 0 && rest.divisible && (last || rest.refused > 0) {
		return slices.Concat(q.try(entries[:half], last), q.try(entries[half:], last))
	}
	if rest.wait > 0 {
		q.mu.Lock()
		q.notBefore = time.Now().Add(rest.wait)
		q.mu.Unlock()
	}
	q.warn(err)
	q.sent.Add(float64(len(entries) - len(rest.again) - rest.refused))
	q.failed.Add(float64(rest.refused))
	return rest.again
}

// handOver moves entries to the current configuration of their owner, if that is another one for the
// same store, and returns the rest. This saves the entries that were queued with an expired credential.
func (q *queue) handOver(entries []entry) (left []entry) {
	q.mu.Lock()
	limit := q.limit
	q.mu.Unlock()
	for _, e := range entries {
		l, _ := q.set.host.Get(q.plugin, e.owner).(*logger)
		if l != nil && l.queue != q && l.queue.to.place == q.to.place && slices.Equal(l.queue.to.hosts, q.to.hosts) {
			l.queue.add(e, limit)
		} else {
			left = append(left, e)
		}
	}
	return left
}

// warn reports a store that fails or is too slow. Senders do, since the process's own log may block.
func (q *queue) warn(err error) {
	q.mu.Lock()
	full := q.overflowed
	due := (err != nil || full) && time.Since(q.warned) >= warnEvery
	if due {
		q.warned, q.overflowed = time.Now(), false
	}
	q.mu.Unlock()
	if due && err != nil {
		q.log.Warn("the log store did not accept a batch", "err", err)
	}
	if due && full {
		q.log.Warn("the logger's buffer was full: entries were dropped")
	}
}

// close sends what is pending, for at most flushTimeout.
func (q *queue) close() {
	defer q.cancel()
	q.mu.Lock()
	q.cut()
	q.closed = true
	q.mu.Unlock()
	defer time.AfterFunc(flushTimeout, q.cancel).Stop()
	q.senders.Wait()
	q.to.close()
}
