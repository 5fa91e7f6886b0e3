package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/admin"
	"github.com/musterhq/muster/server/internal/grouplist"
	"github.com/musterhq/muster/server/upgrade"
)

// checkUpgrade returns why a rolling upgrade must stop at this server, or nil. Only the reports of readiness include it, because the
// server's own work goes on.
func (s *Server) checkUpgrade() error {
	if err := s.present.olderThan(release.Previous, false); err != nil {
		return err
	}
	awaiting := s.pub.AwaitingUpgrade()
	if len(awaiting) == 0 || s.present.olderThan(release.Current, false) == nil {
		return nil
	}
	// It names no group, because everybody can read it.
	return fmt.Errorf("the upgrade check withholds %d of the groups, so upgrade no further server; muster doctor at this server has the remedies", len(awaiting))
}

// readyz is what /readyz reports.
func (s *Server) readyz() error {
	if err := s.Ready(); err != nil {
		return err
	}
	return s.checkUpgrade()
}

// raiseInterval is how often the leader looks for groups that it can raise.
const raiseInterval = time.Second

// raiseGroups raises the groups whose changes are accepted, while this server leads and all servers run this release, until ctx ends.
// A group without changes stays as it is, and so keeps the way back open.
func (s *Server) raiseGroups(ctx context.Context) error {
	changed := grouplist.Filter{Keep: func(g *state.Group) bool {
		return upgrade.IsOld(g) || (upgrade.Accepted(g.Meta()) && len(s.pub.UpgradeChanges(g, nil)) > 0)
	}}
	var withheld map[*state.Group]bool // a write or a label makes another value
	return every(ctx, raiseInterval, func() {
		if !s.leads() || s.Ready() != nil {
			return
		}
		groups, still := changed.Of(s.store.State()), map[*state.Group]bool{}
		switch {
		case len(groups) == 0:
		case s.present.olderThan(release.Current, true) != nil:
			if slices.ContainsFunc(groups, upgrade.IsOld) {
				s.yieldToPrevious(ctx)
			}
		default:
			for _, g := range groups {
				still[g] = withheld[g] || s.raiseGroup(ctx, g)
			}
		}
		withheld = still
	})
}

// raiseGroup raises a group if it is due, and reports whether its changes forbid that.
func (s *Server) raiseGroup(ctx context.Context, g *state.Group) (withheld bool) {
	// Nothing changes for a template, so it needs no label. It must not be what ends the way back.
	due := upgrade.Accepted(g.Meta()) || (g.Meta().GetTemplate() != "" && s.store.State().Release() == release.Current)
	if !due || !s.leads() || ctx.Err() != nil {
		return false
	}
	switch err := s.admin.RaiseGroup(ctx, g.ID()); {
	case errors.Is(err, admin.ErrWithheld):
		return true // the publisher logs it
	case err == nil:
		s.cfg.Logger.Warn("upgraded a group, which the previous release can no longer read", "group", g.ID(), "level", g.Level())
	case ctx.Err() == nil:
		s.cfg.Logger.Warn("cannot upgrade a group, retrying", "group", g.ID(), "error", err)
	}
	return false
}
