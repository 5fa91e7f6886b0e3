package nodewatch

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/registry"
	"github.com/musterhq/muster/internal/sleep"
)

const (
	// saveInterval is how often changes go to the disk.
	saveInterval = 2 * time.Second
	// unusedGrace is how long a list outlives its clusters. A process that starts has not opened them yet, and one
	// that stops has closed them.
	unusedGrace = 10 * time.Second
	// startGrace is how long a process that opens no cluster leaves the file alone. Its configuration may be late.
	startGrace = 2 * time.Minute
)

// Config configures a Watcher.
type Config struct {
	// RegistriesFile names the site's registries. Without it there is only DNS, by resolv.conf.
	RegistriesFile string
	// File keeps the nodes across restarts, on Disk. Both may be nil.
	File File
	Disk *disk.Disk
	// Logger may be nil.
	Logger *slog.Logger
}

// Watcher runs the queries of one data plane. It is a prometheus.Collector, and safe for concurrent use.
type Watcher struct {
	log        *slog.Logger
	registries *registry.Set
	sources    map[string]*source // by type
	store      *store             // nil without a disk

	ctx     context.Context // of all queries; canceled with mu held
	cancel  context.CancelFunc
	queries sync.WaitGroup

	mu        sync.Mutex
	lists     map[discovery.Query]*list
	clusters  map[string]*openCluster // by id
	opened    chan struct{}           // closed and replaced when a cluster is opened
	unsaved   bool
	suspended bool
}

// New reads the registries' file. It makes no request, and does not read File.
func New(cfg Config) (*Watcher, error) {
	registries, warnings, err := registry.Load(cfg.RegistriesFile, os.LookupEnv)
	if err != nil {
		return nil, err
	}
	w := &Watcher{
		log: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler)), registries: registries,
		sources: map[string]*source{}, lists: map[discovery.Query]*list{},
		clusters: map[string]*openCluster{}, opened: make(chan struct{}),
	}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	for _, warning := range warnings {
		w.log.Warn("check the registries' file", "problem", warning)
	}
	for _, kind := range discovery.Types() {
		if r := registries.Registry(kind); r != nil {
			w.sources[kind] = newSource(r, w.log)
		}
	}
	if cfg.File != nil {
		w.store = &store{file: cfg.File, files: cfg.Disk.Files()}
	}
	return w, nil
}

// Run saves changes and probes failing servers until ctx ends. Then it ends the queries, and saves once more.
func (w *Watcher) Run(ctx context.Context) {
	var probes sync.WaitGroup
	for _, s := range w.sources {
		for server := range s.servers {
			probes.Go(func() { s.probe(ctx, server) })
		}
	}
	for began := time.Now(); sleep.For(ctx, saveInterval); {
		if time.Since(began) >= startGrace {
			w.load()
		}
		w.forgetUnused()
		w.save(false)
	}
	w.mu.Lock()
	w.cancel()
	w.mu.Unlock()
	w.queries.Wait()
	probes.Wait()
	w.registries.Close()
	w.save(true)
}

func (w *Watcher) forgetUnused() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for q, l := range w.lists {
		if l.clusters+l.followers == 0 && time.Since(l.unusedSince) >= unusedGrace {
			delete(w.lists, q)
			w.unsaved = w.unsaved || l.known
		}
	}
}

// Suspend saves the nodes and leaves the file to another process, until resume. The queries go on as polls, since
// Consul limits the connections of a machine.
func (w *Watcher) Suspend() (resume func()) {
	w.save(true)
	for _, s := range w.sources {
		s.suspend(true)
	}
	w.registries.CloseIdle()
	return func() {
		for _, s := range w.sources {
			s.suspend(false)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.suspended, w.unsaved = false, len(w.lists) > 0
	}
}

// join has a query run until its last follower leaves.
func (w *Watcher) join(q discovery.Query, l *list) (leave func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if l.followers++; l.followers == 1 {
		ctx, stop := context.WithCancel(w.ctx)
		l.stop, l.started = stop, time.Now()
		if ctx.Err() == nil {
			w.queries.Go(func() {
				w.sources[q.Type].repeat(ctx, q, func(o outcome, v verdict) { w.record(q, l, o, v) })
			})
		}
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if l.followers--; l.followers == 0 {
			l.stop()
			l.unusedSince, l.emptyAt = time.Now(), time.Time{}
		}
	}
}

func (w *Watcher) record(q discovery.Query, l *list, o outcome, v verdict) {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed, problem := l.update(o, v, time.Now())
	w.unsaved = w.unsaved || changed
	// The log has a server's fault once, not for each service.
	if ofServer := l.fault.ofServer; l.fault.set(problem) && !l.fault.ofServer && (problem != nil || !ofServer) {
		l.fault.write(w.log, "service", q.String())
	}
}
