package acme

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/grouplist"
)

// The bounds of the time between two steps of the leader. The end of a job brings the next step forward.
const minInterval, interval = 100 * time.Millisecond, time.Second

// Store is the replicated store.
type Store interface {
	State() *state.State
	ReadIndex(context.Context) error
	Apply(context.Context, *musterv1.Command) (state.Result, error)
}

// Fleet knows the data planes of all servers.
type Fleet interface {
	Live(group string) int
	Wait(ctx context.Context, group string, spec fleet.WaitSpec, progress func(*musterv1.WaitResponse) error) error
}

// Config configures a Manager. Only Run needs Leads, Deliver and ClockLead.
type Config struct {
	Store Store
	Fleet Fleet
	Now   func() time.Time
	// Issuers reads the issuers. Nil means none.
	Issuers func() (Issuers, error)

	// Leads reports whether this server is the leader, and ready.
	Leads func() bool
	// Deliver commits secrets to a group.
	Deliver func(ctx context.Context, group string, secrets map[string]string) error
	// ClockLead returns how far the clock may be ahead of the true time, which delays the deletion of records.
	ClockLead func() time.Duration
	Logger    *slog.Logger
}

// Manager obtains the certificates while its server leads, and answers questions about them at any time. It is safe for concurrent use.
type Manager struct {
	cfg Config
	// connect returns a client of an issuer's CA. Tests replace it.
	connect func(ctx context.Context, i *Issuer, account *musterv1.AcmeRecord) (authority, error)
	names   names.Resolver
	// last is the result of the last call of Config.Issuers.
	last atomic.Pointer[issuersRead]
}

type issuersRead struct {
	issuers Issuers
	err     error
	at      time.Time
}

// New returns a Manager, which orders nothing before Run.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg}
	m.connect = m.connectCA
	return m
}

func (m *Manager) readIssuers() Issuers {
	read := &issuersRead{issuers: Issuers{}, at: m.cfg.Now()}
	if m.cfg.Issuers != nil {
		read.issuers, read.err = m.cfg.Issuers()
	}
	if read.err != nil {
		read.issuers = nil
	}
	if last := m.last.Swap(read); read.err != nil && (last == nil || last.err == nil) {
		m.cfg.Logger.Warn("cannot read the ACME issuers; no certificate is renewed", "error", read.err)
	}
	return read.issuers
}

// recentIssuers is readIssuers for callers that come once for each group.
func (m *Manager) recentIssuers() Issuers {
	if last := m.last.Load(); last != nil && m.cfg.Now().Sub(last.at).Abs() < interval {
		return last.issuers
	}
	return m.readIssuers()
}

// Run works while this server leads, until ctx ends. It then returns nil.
func (m *Manager) Run(ctx context.Context) error {
	for sleep.For(ctx, interval) {
		if m.cfg.Leads() && m.catchUp(ctx) {
			m.lead(ctx)
		}
	}
	return nil
}

// catchUp makes sure that a new leader has the last records of the previous one.
func (m *Manager) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return m.cfg.Store.ReadIndex(ctx) == nil
}

// lead returns when the server no longer leads, and its jobs have ended.
func (m *Manager) lead(ctx context.Context) {
	l := m.newLeader()
	defer l.jobs.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for ctx.Err() == nil && m.cfg.Leads() {
		l.step(ctx)
		sleep.For(ctx, minInterval)
		sleep.Interruptible(ctx, interval-minInterval, l.jobEnded)
	}
}

// leader is what a leader remembers beside the records. Losing it costs a short wait, and a request for each renewal window.
type leader struct {
	*Manager
	claiming *grouplist.Filter
	groups   []*groupState // those with claims, by id
	slots    int           // for the jobs of each issuer
	jobs     sync.WaitGroup
	jobEnded chan struct{}
	// connections has the settings of each issuer at the last step that could read them.
	connections map[string]connection

	mu sync.Mutex
	// busy says when the running jobs of each issuer began, by turnOf.
	busy map[string]map[string]time.Time
	// windowChecks has the time of each name's next request for its renewal window.
	windowChecks map[claim.Claim]time.Time
	// storeFailedAt is when a job last failed to store its result.
	storeFailedAt time.Time
}

func (m *Manager) newLeader() *leader {
	return &leader{
		Manager: m, claiming: withClaims(), slots: jobsPerIssuer, jobEnded: make(chan struct{}, 1),
		busy: map[string]map[string]time.Time{}, windowChecks: map[claim.Claim]time.Time{},
	}
}

// step updates the records, delivers certificates, and starts the jobs that are due.
func (l *leader) step(ctx context.Context) {
	v := l.newView(nil)
	if l.groups = followGroups(l.groups, l.claiming, v); len(l.groups) > 0 {
		v.issuers = l.readIssuers()
		l.retryChangedIssuers(ctx, v)
	}
	if changes := v.recordChanges(l.groups, v.now.Add(-l.cfg.ClockLead())); len(changes) > 0 {
		if err := l.write(ctx, changes...); err != nil {
			l.cfg.Logger.Debug("the ACME records are not up to date", "error", err) // the store reports lasting causes
		}
		v = l.newView(v.issuers)
	}
	l.deliver(ctx, v)
	l.startJobs(ctx, v.issuers)
}

// connection has the fields of an issuer whose correction can make its CA usable. A new URL ends the pause anyway.
type connection struct{ caFile, email, eabKeyID, eabKeyFile string }

// retryChangedIssuers ends the pause of each issuer whose connection has changed, and the pauses of its names that would end no later.
func (l *leader) retryChangedIssuers(ctx context.Context, v view) {
	if v.issuers == nil {
		return
	}
	before := l.connections
	l.connections = map[string]connection{}
	for name, i := range v.issuers {
		l.connections[name] = connection{i.CAFile, i.Email, i.EABKeyID, i.EABKeyFile}
		account := v.account(name)
		if old, known := before[name]; !known || old == l.connections[name] || !isPaused(account, v.now) || account.GetRateLimited() {
			continue
		}
		for r := range v.ACMERecords() {
			if r.GetIssuer() == name && isPaused(r, v.now) && !isPaused(r, timeOf(account.GetNextAttemptAt())) {
				if err := l.endPause(ctx, claim.Claim{Issuer: name, Name: r.GetName()}); err != nil {
					l.cfg.Logger.Debug("cannot end the pause of an ACME issuer", "issuer", name, "error", err) // it ends within a minute
					break
				}
			}
		}
	}
}
