package server

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/names"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/grouplist"
	"github.com/musterhq/muster/server/internal/rollout"
	"github.com/musterhq/muster/server/upgrade"
)

const (
	// rolloutInterval is the time between the leader's decisions on a rollout.
	rolloutInterval = 500 * time.Millisecond
	// A decision lists all data planes of the group and visits all busy routes. So the next waits one more interval for
	// each planesPerInterval and for each timePerInterval that it took, and at most maxSkipped more.
	planesPerInterval, timePerInterval, maxSkipped = 2000, 50 * time.Millisecond, 9
)

// rollouts runs the groups' rollouts while this server leads. Each has its own goroutine, so that one tenant's
// webhook delays no other's revert.
type rollouts struct {
	s     *Server
	names names.Resolver // of webhooks

	mu      sync.Mutex
	watches map[string]*rolloutWatch // by group; the last one stays for its progress
}

// rolloutWatch is the leader's state of one rollout.
type rolloutWatch struct {
	id      uint64
	epoch   uint64 // the group's
	started time.Time
	mu      sync.Mutex
	judge   *rollout.Judge // nil when the watch has ended
	ended   time.Time
	lastSaw *musterv1.RolloutProgress
}

func (r *rollouts) watchOf(group string) *rolloutWatch {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.watches[group]
}

// AddTraffic counts the requests that data planes report. It ignores those of a rollout that this server does not run.
func (r *rollouts) AddTraffic(t *musterv1.RolloutTraffic) {
	if w := r.watchOf(t.GetGroup()); w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.judge != nil {
			w.judge.Add(t)
		}
	}
}

// progressHere returns this server's last observation of a group's rollout, which may be empty.
func (r *rollouts) progressHere(group string) *musterv1.RolloutProgress {
	w := r.watchOf(group)
	if w == nil {
		return &musterv1.RolloutProgress{}
	}
	if g, found := r.s.store.State().Group(group); !found || g.Epoch() != w.epoch || (g.Rollout() != nil && !w.isOf(g)) {
		return &musterv1.RolloutProgress{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lastSaw
}

// shownProgress is progressHere, but also describes a rollout that has no judge because of the upgrade check.
func (r *rollouts) shownProgress(group string) *musterv1.RolloutProgress {
	if g, found := r.s.store.State().Group(group); found && g.Rollout() != nil {
		if changes := r.upgradeChanges(g); changes.Withhold(g) {
			status := "waiting, because the group is withheld: " + changes.Why()
			return rollout.JudgeOf(g, nil).Suspended(g.Rollout(), status, time.Now())
		}
	}
	return r.progressHere(group)
}

// progress returns the leader's last observation, or nil if the leader does not respond.
func (r *rollouts) progress(ctx context.Context, group string) *musterv1.RolloutProgress {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	m := &musterv1.PeerMessage{Message: &musterv1.PeerMessage_RolloutProgressRequest{RolloutProgressRequest: &musterv1.GetRolloutRequest{Group: group}}}
	p, _ := askLeader(ctx, r.s.store, true, m, (*musterv1.PeerMessage).GetRolloutProgress) // the response says that it is absent
	return p
}

// run starts a watch for each rollout until ctx ends.
func (r *rollouts) run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	rollingOut := grouplist.Filter{Keep: func(g *state.Group) bool { return g.Rollout() != nil }}
	return every(ctx, rolloutInterval, func() {
		st, watches := r.s.store.State(), map[string]*rolloutWatch{}
		for _, g := range rollingOut.Of(st) {
			if w := r.watchOf(g.ID()); r.s.leads() && r.s.Ready() == nil && !w.watches(g) {
				if judge := r.judgeOf(g); judge != nil {
					w = newRolloutWatch(g, judge, w)
					watches[g.ID()] = w
					running.Go(func() { r.watch(ctx, g.ID(), w) })
				}
			}
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		for id, w := range r.watches {
			if g, found := st.Group(id); found && g.ID() == id && watches[id] == nil {
				watches[id] = w
			}
		}
		r.watches = watches
	})
}

// judgeOf returns a judge of the group's running rollout, or nil if this server is still compiling the rollout. While
// the upgrade check withholds the group, its data planes cannot connect here, and the rollout stays as it is.
func (r *rollouts) judgeOf(g *state.Group) *rollout.Judge {
	served, stable := r.s.pub.CurrentRollout(g.ID())
	switch {
	case served != nil && served.Epoch() == g.Epoch() && served.Rollout().GetId() == g.Rollout().GetId():
		return rollout.JudgeOf(served, stable)
	case r.upgradeChanges(g).Withhold(g):
	case r.s.pub.Withheld(g.ID()) != "":
		return rollout.JudgeOf(g, nil)
	}
	return nil
}

func (r *rollouts) upgradeChanges(g *state.Group) upgrade.Changes {
	return r.s.pub.Report(g.ID()).GetUpgradeChanges()
}

// newRolloutWatch returns a watch of the group's running rollout. previous is the group's last watch, or nil.
func newRolloutWatch(g *state.Group, judge *rollout.Judge, previous *rolloutWatch) *rolloutWatch {
	r := g.Rollout()
	w := &rolloutWatch{
		id: r.GetId(), epoch: g.Epoch(), started: r.GetStartedAt().AsTime(),
		judge: judge, lastSaw: &musterv1.RolloutProgress{},
	}
	if previous != nil && previous.id == w.id && !previous.isOf(g) {
		previous.mu.Lock()
		defer previous.mu.Unlock()
		w.judge.SameIDRanAt(cmp.Or(previous.ended, time.Now()))
	}
	return w
}

// isOf reports whether the watch is of the group's running rollout. Ids alone repeat after a restore, and in a group
// that was created again.
func (w *rolloutWatch) isOf(g *state.Group) bool {
	return g.Rollout().GetId() == w.id && g.Epoch() == w.epoch && g.Rollout().GetStartedAt().AsTime().Equal(w.started)
}

func (w *rolloutWatch) watches(g *state.Group) bool {
	if w == nil || !w.isOf(g) {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.judge != nil
}

// isGRPCClient reports whether a data plane is a connected proxyless gRPC client.
func isGRPCClient(dp *musterv1.DataPlane) bool {
	return strings.HasPrefix(dp.GetUserAgent(), "gRPC") && dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
}

// watch decides on a rollout until it ends or this server stops leading.
func (r *rollouts) watch(ctx context.Context, group string, w *rolloutWatch) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	hook := &webhook{hosts: r.s.cfg.RolloutWebhookHosts, names: &r.names}
	skip := 0
	_ = every(ctx, rolloutInterval, func() {
		if skip--; skip >= 0 {
			return
		}
		r.s.present.Refresh(ctx)
		g, found := r.s.store.State().Group(group)
		if !found || !w.isOf(g) || !r.s.leads() {
			stop()
			return
		}
		planes := r.s.fleet.List(group, fleet.ListOptions{Served: true, Health: true})
		w.mu.Lock()
		began := time.Now()
		v := w.judge.Decide(g.Rollout(), g.Epoch(), planes, began)
		w.mu.Unlock()
		skip = min(len(planes)/planesPerInterval+int(time.Since(began)/timePerInterval), maxSkipped)
		if id, reason := r.s.pub.CandidateError(group, slices.ContainsFunc(planes, isGRPCClient)); id == w.id {
			v.Progress.Status = "the candidate cannot be compiled: " + reason
			v.Transition = &musterv1.RolloutTransition{Action: musterv1.RolloutAction_ROLLOUT_ACTION_REVERT, Id: id, Step: g.Rollout().GetStep()}
		} else if v.AskWebhook {
			hook.decide(ctx, group, g.Rollout(), &v)
		}
		w.mu.Lock()
		w.lastSaw = v.Progress
		w.mu.Unlock()
		// The rollout may have been replaced while the webhook was asked.
		if current, found := r.s.store.State().Group(group); v.Transition == nil || !found || !w.isOf(current) {
			return
		}
		r.s.notifier.Observe(g)
		log := r.s.cfg.Logger.With("group", group, "rollout", w.id, "action", v.Transition.GetAction().String(), "reason", v.Progress.GetStatus())
		if err := r.s.admin.TransitionRollout(ctx, group, v.Transition, v.Progress.GetStatus()); err != nil {
			log.Warn("cannot change the rollout, retrying", "error", err)
		} else {
			log.Info("rollout changed")
		}
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.judge, w.ended = nil, time.Now()
}
