package acme

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/internal/claim"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/internal/grouplist"
)

const (
	// concurrentDeliveries bounds the groups that get certificates at a time.
	concurrentDeliveries = 8
	// pausePerClaim makes the pause between two deliveries to a group, so that a thousand first certificates make a few dozen
	// revisions, and leave time for users' transactions.
	pausePerClaim = 10 * time.Millisecond
	// settleTime is how long an order waits after a new claim or account, for further claims. It waits at most maxSettleTime for the
	// data planes to acknowledge the challenge's route.
	settleTime, maxSettleTime = 2 * time.Second, 62 * time.Second
)

// groupState is a group with claims, as the leader follows it.
type groupState struct {
	*state.Group
	claims []*groupClaim
	// routes says since when the group has each claim with its present thumbprint.
	routes map[claim.Claim]challengeRoute
	// deliveredAt is the end of the last delivery, and deliveryFailed its outcome.
	deliveredAt    time.Time
	deliveryFailed bool
}

type challengeRoute struct {
	thumbprint string
	version    fleet.Version
	since      time.Time
}

// withClaims returns a filter for the groups that have claims.
func withClaims() *grouplist.Filter {
	return &grouplist.Filter{Keep: func(g *state.Group) bool { return g.View().HasClaims() || g.Stable().View().HasClaims() }}
}

// followGroups returns the groups of a filter. It reads only those that differ from the previous result.
func followGroups(previous []*groupState, filter *grouplist.Filter, v view) (groups []*groupState) {
	known := make(map[string]*groupState, len(previous))
	for _, g := range previous {
		known[g.ID()] = g
	}
	for _, g := range filter.Of(v.State) {
		s := known[g.ID()]
		if s == nil {
			s = &groupState{}
		}
		if s.Group != g {
			s.update(g, v.now)
		}
		groups = append(groups, s)
	}
	return groups
}

func (s *groupState) update(g *state.Group, now time.Time) {
	previous := s.routes
	s.Group, s.claims, s.routes = g, claimsOf(g), map[claim.Claim]challengeRoute{}
	for _, c := range s.claims {
		route, known := previous[c.Claim]
		if !known || route.thumbprint != c.secret.Thumbprint {
			route = challengeRoute{c.secret.Thumbprint, fleet.Version{Epoch: g.Epoch(), Revision: g.Revision()}, now}
		}
		if c.stable {
			s.routes[c.Claim] = route
		}
	}
}

// delivery returns the secrets that a group should get now, by reference. Routine renewals wait for the first of them that is due.
func (v view) delivery(g *groupState) map[string]string {
	pause := interval + time.Duration(len(g.claims))*pausePerClaim
	if g.deliveryFailed {
		pause = max(pause, 15*time.Second)
	}
	rested := v.now.Sub(g.deliveredAt).Abs() >= pause
	changed, due := map[claim.Claim]claim.Secret{}, false
	for _, c := range g.claims {
		if i, _ := v.issuers.permit(g.ID(), c.Claim); i == nil {
			continue // it keeps its certificate, and gets no further key
		}
		switch want := v.secretFor(c.Claim, c.secret); {
		case want == c.secret, want.Source == "":
		case want.Thumbprint != c.secret.Thumbprint: // orders wait for it
			changed[c.Claim], due = want, due || rested || !g.deliveryFailed
		default:
			changed[c.Claim] = want
			due = due || (rested && (!v.now.Before(deliveryTime(v.record(c.Claim))) || !v.canWait(c)))
		}
	}
	if !due {
		return nil
	}
	secrets := map[string]string{}
	for c, secret := range changed {
		secrets[c.Ref()] = secret.Encode()
	}
	return secrets
}

// canWait reports whether a group holds a certificate from the issuer that outlasts the delay of a routine delivery. After a restore,
// it may hold an older one than the predecessor of the record's.
func (v view) canWait(c *groupClaim) bool {
	return c.secret.Source == claim.Issued && outlasts(c.secret, v.now.Add(lifetimeOf(v.record(c.Claim))/20))
}

func (l *leader) deliver(ctx context.Context, v view) {
	var deliveries errgroup.Group
	deliveries.SetLimit(concurrentDeliveries)
	for _, g := range l.groups {
		if secrets := v.delivery(g); secrets != nil {
			deliveries.Go(func() error {
				err := l.cfg.Deliver(ctx, g.ID(), secrets)
				if err != nil && !g.deliveryFailed && ctx.Err() == nil {
					l.cfg.Logger.Warn("cannot give a group its ACME certificates", "group", g.ID(), "error", err)
				}
				g.deliveredAt, g.deliveryFailed = l.cfg.Now(), err != nil
				return nil
			})
		}
	}
	_ = deliveries.Wait()
}

// fleetProgress asks the fleet once for each group and version.
type fleetProgress struct {
	fleet Fleet
	known map[groupVersion]*musterv1.WaitResponse
}

type groupVersion struct {
	group   string
	version fleet.Version
}

var errAnswered = errors.New("the wait has answered")

func (f fleetProgress) of(ctx context.Context, key groupVersion) *musterv1.WaitResponse {
	if _, asked := f.known[key]; !asked {
		f.known[key] = nil
		_ = f.fleet.Wait(ctx, key.group, fleet.WaitSpec{Version: key.version, Percent: 100, Min: 1}, func(first *musterv1.WaitResponse) error {
			f.known[key] = first
			return errAnswered
		})
	}
	return f.known[key]
}

// canRespond reports whether the data planes of a job's groups can be expected to pass its HTTP-01 challenge: some are connected, and
// they have its route. A failed validation would count against the CA's limits. The oldest claim ends the wait, so that no group can
// delay the others' renewal by claiming the name again and again. A requested attempt is one of few, so for maxSettleTime it waits
// for all groups, also for those whose rollouts are about to add the name.
func (f fleetProgress) canRespond(ctx context.Context, v view, j job) bool {
	awaitsAll := isRequested(j.record) && j.record.GetFailures() > 0 && v.now.Sub(timeOf(j.record.GetRequestedAt())).Abs() < maxSettleTime
	some, all := false, !awaitsAll || !j.staged
	for _, g := range j.groups {
		route := g.routes[j.Claim]
		progress, waited := f.of(ctx, groupVersion{g.ID(), route.version}), v.now.Sub(route.since).Abs()
		if route.thumbprint != v.thumbprint(j.Issuer) || progress.GetConnected() == 0 {
			continue
		}
		overdue, settled := waited >= maxSettleTime, waited >= settleTime && progress.GetDone()
		if overdue && !awaitsAll {
			return true
		}
		some, all = true, all && (settled || overdue)
	}
	return some && all
}
