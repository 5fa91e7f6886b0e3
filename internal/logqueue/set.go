package logqueue

import (
	"io"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The names of a process's streams.
const (
	Stdout = "stdout"
	Stderr = "stderr"
)

// Set has the queues of a process, whose names must differ. It is a prometheus.Collector, and safe for concurrent
// use. The zero value is an empty set.
type Set struct {
	log   atomic.Pointer[slog.Logger]
	locks fileLocks

	mu     sync.Mutex
	queues []*Queue
}

// LogTo names the logger that is told of dropped lines. It may write to one of the queues.
func (s *Set) LogTo(log *slog.Logger) { s.log.Store(log) }

// Stream adds a queue for a writer.
func (s *Set) Stream(name string, to io.Writer) *Queue {
	return s.add(name, &stream{to: to, locks: &s.locks})
}

// Directory adds a queue for the files that openFile opens, such as os.OpenFile below a directory. A file can be
// moved away at any time, and is then created again.
func (s *Set) Directory(name string, openFile func(name string, flag int, perm os.FileMode) (*os.File, error)) *Queue {
	return s.add(name, &directory{openFile: openFile, writes: make(chan struct{}, maxWrites)})
}

func (s *Set) add(name string, to destination) *Queue {
	q := &Queue{name: name, to: to, set: s, backlogs: map[string]*backlog{}}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.queues = append(s.queues, q)
	return q
}

func (s *Set) all() []*Queue {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.queues)
}

// Flush flushes all queues. The first one is flushed last, because it is usually that of the log which reports
// on the others.
func (s *Set) Flush() {
	for _, q := range slices.Backward(s.all()) {
		q.Flush()
	}
}

// Failing describes the destinations that stall or have lost lines recently, in a stable order.
func (s *Set) Failing() []*musterv1.FailingDependency {
	var failing []*musterv1.FailingDependency
	for _, q := range s.all() {
		if d := q.failing(); d != nil {
			failing = append(failing, proto.CloneOf(d))
		}
	}
	return failing
}

func droppedMetric() *prometheus.Desc {
	return prometheus.NewDesc("muster_log_dropped_lines_total", "Log lines that were dropped because their destination was slow or failed.", []string{"destination"}, nil)
}

// Describe implements prometheus.Collector.
func (s *Set) Describe(to chan<- *prometheus.Desc) { to <- droppedMetric() }

// Collect implements prometheus.Collector.
func (s *Set) Collect(to chan<- prometheus.Metric) {
	for _, q := range s.all() {
		to <- prometheus.MustNewConstMetric(droppedMetric(), prometheus.CounterValue, float64(q.Dropped()), q.name)
	}
}
