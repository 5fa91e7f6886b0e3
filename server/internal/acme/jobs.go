package acme

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// jobsPerIssuer bounds the jobs of each issuer that began within slotTime. Older ones wait for DNS or for a validation that may
	// never end, and hold back no others. At most waitingPerSlot times as many run in all, so that a CA that hangs costs little.
	jobsPerIssuer, slotTime, waitingPerSlot = 4, 10 * time.Second, 16
	// storePause is how long no job starts after one could not store its result. Otherwise it would call the CA again at once.
	storePause = 15 * time.Second
)

// jobKind is what a job does. Lower kinds go first.
type jobKind int

const (
	registration jobKind = iota
	renewal
	firstOrder
	retry // after the others, so that names which always fail cannot take every slot
	windowCheck
)

// job is one conversation with a CA about a name, or for an empty name about the account.
type job struct {
	claim.Claim
	kind   jobKind
	issuer *Issuer
	// record and account are those by which the job was found to be due.
	record, account *musterv1.AcmeRecord
	// groups have the claim on their stable side, are permitted to, and have room for it.
	groups []*groupState
	// staged is set if a further group has the claim in a rollout.
	staged bool
}

// turnOf returns the key under which a job runs. A wildcard and its apex share a TXT record, so they take turns.
func turnOf(j job) string { return strings.TrimPrefix(j.Name, "*.") }

// startJobs holds the lock from before it reads the state, so a job that is not running has its result in that state.
func (l *leader) startJobs(ctx context.Context, issuers Issuers) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.newView(issuers)
	if v.now.Sub(l.storeFailedAt).Abs() < storePause {
		return
	}
	l.groups = followGroups(l.groups, l.claiming, v)
	progress := fleetProgress{l.cfg.Fleet, map[groupVersion]*musterv1.WaitResponse{}}
	for _, j := range l.dueJobs(v) {
		if !l.hasSlot(j, v.now) {
			continue
		}
		// An issuer whose names have certificates needs no data plane to get an account, and must not learn of a refusal only when they are due.
		registered := isRegistered(j.account, j.issuer.URL)
		challenged := j.kind != windowCheck && j.issuer.DNSCommand == "" && !isInterrupted(j.record)
		if challenged && (registered || j.record.GetChain() == "") && !progress.canRespond(ctx, v, j) {
			continue
		}
		if !registered {
			j.kind, j.Name = registration, ""
		}
		if _, running := l.busy[j.Issuer][turnOf(j)]; !running {
			l.start(ctx, j)
		}
	}
}

// hasSlot reports whether the running jobs of an issuer leave room for another. Retries get only half of that for waiting jobs. It
// needs the lock.
func (l *leader) hasSlot(j job, now time.Time) bool {
	recent, limit := 0, l.slots*waitingPerSlot
	if j.kind == retry {
		limit /= 2
	}
	for _, began := range l.busy[j.Issuer] {
		if now.Sub(began).Abs() < slotTime {
			recent++
		}
	}
	return recent < l.slots && len(l.busy[j.Issuer]) < limit
}

// dueJobs returns the jobs that no pause holds back, the most urgent first.
func (l *leader) dueJobs(v view) (jobs []job) {
	claimants, staged := map[claim.Claim][]*groupState{}, map[claim.Claim]bool{}
	for _, g := range l.groups {
		for _, c := range g.claims {
			if c.enabled && !c.stable {
				staged[c.Claim] = true
			}
			if i, _ := v.issuers.permit(g.ID(), c.Claim); i != nil && c.stable && counts(v.record(c.Claim), g.ID()) {
				claimants[c.Claim] = append(claimants[c.Claim], g)
			}
		}
	}
	maps.DeleteFunc(l.windowChecks, func(c claim.Claim, _ time.Time) bool { return claimants[c] == nil })
	for c, groups := range claimants {
		j := job{Claim: c, kind: renewal, issuer: v.issuers[c.Issuer], record: v.record(c), account: v.account(c.Issuer), groups: groups, staged: staged[c]}
		switch {
		case isPaused(j.account, v.now) || triedDirectory(j.account) != j.issuer.URL || v.sparesRecord(c):
			continue
		case !isRegistered(j.account, j.issuer.URL): // the name's pause may be another CA's
		case !v.needsOrder(c):
			j.kind = windowCheck
			if isAhead(l.windowChecks[c], v.now) {
				continue
			}
		case isInterrupted(j.record):
		case isPaused(j.record, v.now):
			continue
		case j.record.GetNextAttemptAt() != nil:
			j.kind = retry
		case j.record.GetChain() == "":
			j.kind = firstOrder
		}
		jobs = append(jobs, j)
	}
	slices.SortFunc(jobs, func(a, b job) int {
		return cmp.Or(cmp.Compare(a.kind, b.kind), timeOf(a.record.GetNextAttemptAt()).Compare(timeOf(b.record.GetNextAttemptAt())),
			timeOf(a.record.GetNotAfter()).Compare(timeOf(b.record.GetNotAfter())), cmp.Compare(a.Name, b.Name))
	})
	return jobs
}

// start needs the lock.
func (l *leader) start(ctx context.Context, j job) {
	if l.busy[j.Issuer] == nil {
		l.busy[j.Issuer] = map[string]time.Time{}
	}
	l.busy[j.Issuer][turnOf(j)] = l.cfg.Now()
	w := &worker{Manager: l.Manager, job: j, log: l.cfg.Logger.With("issuer", j.Issuer, "name", j.Name)}
	for _, g := range j.groups {
		w.claimants = append(w.claimants, g.ID())
	}
	l.jobs.Go(func() {
		err := w.run(ctx)
		l.mu.Lock()
		defer l.mu.Unlock()
		if err != nil && !errors.Is(err, errObsolete) && ctx.Err() == nil {
			w.log.Warn("cannot store the result of a call to the CA", "error", err)
			l.storeFailedAt = l.cfg.Now()
		}
		if !w.nextCheck.IsZero() {
			l.windowChecks[j.Claim] = w.nextCheck
		}
		delete(l.busy[j.Issuer], turnOf(j))
		if len(l.busy[j.Issuer]) == 0 {
			delete(l.busy, j.Issuer)
		}
		select {
		case l.jobEnded <- struct{}{}:
		default:
		}
	})
}
