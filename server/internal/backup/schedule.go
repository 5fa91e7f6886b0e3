package backup

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/atrest"
)

const (
	// A backup is named muster-TIME-SERIES.snap.
	namePrefix = "muster-"
	timeLayout = "20060102T150405Z"
	// attemptTimeout bounds one backup, with its upload.
	attemptTimeout = 30 * time.Minute
)

// Store holds backups. A bucket is one.
type Store interface {
	List(ctx context.Context, prefix string) ([]dataplane.Object, error)
	Put(ctx context.Context, name string, content []byte) error
	Delete(ctx context.Context, name string) error
}

// Config configures a Schedule. All fields are required.
type Config struct {
	Store Store
	// Keys encrypt the backups.
	Keys *atrest.Keys
	// Interval is the time between backups, and Keep their number.
	Interval time.Duration
	Keep     int
	// Series identifies the backups that can replace each other. Those of another series are ignored, so that a
	// rebuilt, empty cluster never deletes the backups that it should be restored from.
	Series func() string
	// Save writes a snapshot of everything that is committed.
	Save func(context.Context, io.Writer) error
	// Leads reports whether this server is the leader. The others wait longer, so that only one of the
	// servers that share a store takes a backup.
	Leads  func() bool
	Logger *slog.Logger
}

// Schedule takes backups. It is a prometheus.Collector, and safe for concurrent use.
type Schedule struct {
	cfg      Config
	lastTime *prometheus.Desc
	interval prometheus.Gauge
	failures prometheus.Counter

	// misdated has the backups that were once seen with a date in the future. Only Run uses it.
	misdated map[string]bool

	mu     sync.Mutex
	listed bool
	newest entry
	err    error
}

// entry is a backup in the store.
type entry struct {
	name string
	at   time.Time
}

// New returns a Schedule, which does nothing before Run.
func New(cfg Config) *Schedule {
	s := &Schedule{
		cfg: cfg,
		lastTime: prometheus.NewDesc("muster_backup_last_timestamp_seconds",
			"When the cluster's newest backup in this server's store was taken, in Unix time; 0 if none is known.", nil, nil),
		interval: prometheus.NewGauge(prometheus.GaugeOpts{Name: "muster_backup_interval_seconds", Help: "The configured time between backups."}),
		failures: prometheus.NewCounter(prometheus.CounterOpts{Name: "muster_backup_failures_total", Help: "Failed attempts to list, take or delete backups."}),
	}
	s.interval.Set(cfg.Interval.Seconds())
	return s
}

// Run takes backups until ctx ends. A failed attempt is retried at the next check.
func (s *Schedule) Run(ctx context.Context) {
	every := s.checkInterval()
	ticker := time.NewTicker(every)
	defer ticker.Stop()
	for {
		maxAge := s.cfg.Interval
		if !s.cfg.Leads() {
			maxAge += 2 * every
		}
		err := s.check(ctx, maxAge)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			s.failures.Inc()
			s.cfg.Logger.Warn("scheduled backup failed", "error", err)
		}
		s.mu.Lock()
		s.err = err
		s.mu.Unlock()
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (s *Schedule) checkInterval() time.Duration { return min(s.cfg.Interval/10, time.Minute) }

// check takes a backup if the newest is older than maxAge. It deletes old ones only if a fresh one exists.
func (s *Schedule) check(ctx context.Context, maxAge time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	series := s.cfg.Series()
	suffix := "-" + series + ".snap"
	kept, err := s.list(ctx, suffix)
	if err != nil {
		return fmt.Errorf("list backups: %w", err)
	}
	s.found(kept)
	if now := time.Now().UTC().Truncate(time.Second); len(kept) == 0 || now.Sub(kept[0].at) >= maxAge {
		taken := entry{namePrefix + now.Format(timeLayout) + suffix, now}
		file, err := s.encrypted(ctx)
		if s.cfg.Series() != series {
			return nil // it may hold a restored state, which must not displace a backup of this series
		}
		if err == nil {
			err = s.cfg.Store.Put(ctx, taken.name, file)
		}
		if err != nil {
			return fmt.Errorf("take backup %s: %w", taken.name, err)
		}
		s.cfg.Logger.Info("backup taken", "name", taken.name)
		kept = slices.Insert(kept, 0, taken)
		s.found(kept)
	}
	for _, old := range s.surplus(kept) {
		if err := s.cfg.Store.Delete(ctx, old.name); err != nil {
			return fmt.Errorf("delete backup %s: %w", old.name, err)
		}
	}
	return nil
}

// surplus returns the backups to delete, of a list that begins with the newest. A newest one that is later than the
// schedule allows may be dated by a wrong clock, so it displaces nothing until another follows it.
func (s *Schedule) surplus(all []entry) []entry {
	keep := s.cfg.Keep
	if len(all) > 1 && all[0].at.Sub(all[1].at) > s.cfg.Interval+4*s.checkInterval()+time.Second {
		keep++
	}
	return all[min(len(all), keep):]
}

// list returns the backups of a series, newest first. It ignores those that a wrong clock dated far into
// the future, also when their date has come, because they would stop the schedule. They are not deleted either: the
// wrong clock may be this one.
func (s *Schedule) list(ctx context.Context, suffix string) (kept []entry, err error) {
	objects, err := s.cfg.Store.List(ctx, namePrefix)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(objects, func(a, b dataplane.Object) int { return strings.Compare(b.Name, a.Name) })
	known := s.misdated
	s.misdated = map[string]bool{}
	for _, o := range objects {
		stamp, ours := strings.CutSuffix(strings.TrimPrefix(o.Name, namePrefix), suffix)
		switch at, err := time.Parse(timeLayout, stamp); {
		case !ours || err != nil:
		case known[o.Name] || time.Until(at) >= s.cfg.Interval:
			s.misdated[o.Name] = true
		default:
			kept = append(kept, entry{o.Name, at})
		}
	}
	return kept, nil
}

// encrypted returns the content of a new backup.
func (s *Schedule) encrypted(ctx context.Context) ([]byte, error) {
	var file bytes.Buffer
	secret, err := s.cfg.Keys.Encrypt(&file)
	if err != nil {
		return nil, err
	}
	if err := s.cfg.Save(ctx, secret); err != nil {
		return nil, err
	}
	err = secret.Close()
	return file.Bytes(), err
}

func (s *Schedule) found(kept []entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed, s.newest = true, entry{}
	if len(kept) > 0 {
		s.newest = kept[0]
	}
}

// Status returns the newest backup and the outcome of the last attempt.
func (s *Schedule) Status() *musterv1.BackupStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	status := &musterv1.BackupStatus{Interval: durationpb.New(s.cfg.Interval), Listed: s.listed, Newest: s.newest.name}
	if s.newest.name != "" {
		status.NewestAt = timestamppb.New(s.newest.at)
	}
	if s.err != nil {
		status.Error = s.err.Error()
	}
	return status
}

// Describe implements prometheus.Collector.
func (s *Schedule) Describe(ch chan<- *prometheus.Desc) {
	ch <- s.lastTime
	s.interval.Describe(ch)
	s.failures.Describe(ch)
}

// Collect implements prometheus.Collector.
func (s *Schedule) Collect(ch chan<- prometheus.Metric) {
	ch <- prometheus.MustNewConstMetric(s.lastTime, prometheus.GaugeValue, float64(s.Status().GetNewestAt().GetSeconds()))
	s.interval.Collect(ch)
	s.failures.Collect(ch)
}
