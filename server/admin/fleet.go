package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// maxIDs bounds the data planes that one list may name.
const maxIDs = 1000

// ListDataPlanes implements FleetService. It returns what the reachable servers report about
// their data planes.
func (s *Service) ListDataPlanes(ctx context.Context, req *musterv1.ListDataPlanesRequest) (*musterv1.ListDataPlanesResponse, error) {
	if len(req.GetIds()) > maxIDs {
		return nil, toStatus(&state.InvalidError{Field: "ids", Reason: fmt.Sprintf("must have at most %d entries", maxIDs)})
	}
	if err := cmp.Or(checkPlaneList(req), s.checkCurrent()); err != nil {
		return nil, toStatus(err)
	}
	opts := fleet.ListOptions{IDs: req.GetIds(), Types: req.GetTypes()}
	if req.GetAllGroups() {
		if req.GetGroup() != "" {
			return nil, toStatus(&state.InvalidError{Field: "group", Reason: "must be empty with all_groups"})
		}
		st, err := s.read(ctx, true)
		if err != nil {
			return nil, toStatus(err)
		}
		s.cfg.Refresh(ctx)
		resp := &musterv1.ListDataPlanesResponse{TurnedAway: s.turnedAway(ctx, nil)}
		resp.CompileReports = s.compileReports(visible(ctx, st))
		failing, listRelays := s.cfg.Fleet.ServerDependencies(), s.cfg.Fleet.RelayLister()
		for g := range visible(ctx, st) {
			resp.FailingDependencies = append(resp.FailingDependencies, failing[g.ID()]...)
			resp.DataPlanes = append(resp.DataPlanes, s.planesOf(g, opts)...)
			resp.Shortfalls = append(resp.Shortfalls, s.shortfalls(g)...)
			if req.GetFacets() || req.GetCompact() {
				resp.Relays = append(resp.Relays, labelRelays(g, listRelays(g.ID()))...)
			}
		}
		return s.narrowPlanes(req, resp)
	}
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	s.cfg.Refresh(ctx)
	return s.narrowPlanes(req, &musterv1.ListDataPlanesResponse{
		DataPlanes:    s.planesOf(g, opts),
		GroupRevision: g.Revision(),
		Relays:        s.cfg.Fleet.Relays(g.ID()),
		Withheld:      s.withheld(g),
		TurnedAway:    s.turnedAway(ctx, g),
		Shortfalls:    s.shortfalls(g),

		CompileReports:      s.compileReports(slices.Values([]*state.Group{g})),
		FailingDependencies: s.cfg.Fleet.ServerDependencies()[g.ID()],
	})
}

// planesOf returns the data planes of a group as callers see them.
func (s *Service) planesOf(g *state.Group, opts fleet.ListOptions) []*musterv1.DataPlane {
	planes := s.cfg.Fleet.List(g.ID(), opts)
	maskDependencies(g, planes)
	namePlanes(g, planes)
	return markVersions(g.Meta(), planes)
}

// checkCurrent fails at a server that would call data planes synced with an outdated or wrong revision.
// Otherwise it needs no quorum.
func (s *Service) checkCurrent() error {
	if s.cfg.Store.Behind() {
		return fmt.Errorf("%w: it is behind its cluster, and cannot tell which data planes are synced; ask another server", raftstore.ErrNotReady)
	}
	return s.cfg.Store.Diverged()
}

// shortfalls returns the group if it has fewer connected data planes than it requires.
func (s *Service) shortfalls(g *state.Group) []*musterv1.Shortfall {
	least := g.Meta().GetMinDataPlanes()
	if least == 0 {
		return nil
	}
	if live := uint32(s.cfg.Fleet.Live(g.ID())); live < least {
		return []*musterv1.Shortfall{{Group: g.ID(), Connected: live, MinDataPlanes: least}}
	}
	return nil
}

// turnedAway returns the refused data planes that named the group, with nil any group, or one that
// does not exist. These are shown only to callers who see all groups: a name may be a slip in
// another's.
func (s *Service) turnedAway(ctx context.Context, g *state.Group) []*musterv1.TurnedAway {
	st := s.cfg.Store.State()
	caller, _ := auth.FromContext(ctx)
	return slices.DeleteFunc(s.cfg.Fleet.TurnedAwayAnywhere(), func(t *musterv1.TurnedAway) bool {
		named, exists := st.Group(t.GetGroup())
		if !exists {
			return !caller.Sees(nil)
		}
		return !caller.Sees(named.Meta()) || g != nil && named.ID() != g.ID()
	})
}

// ForgetDataPlane implements FleetService.
func (s *Service) ForgetDataPlane(ctx context.Context, req *musterv1.ForgetDataPlaneRequest) (*musterv1.ForgetDataPlaneResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), true)
	if err != nil {
		return nil, toStatus(err)
	}
	if req.GetAllStopped() || req.GetAllOffline() {
		return s.forgetOffline(ctx, g, req)
	}
	auth.NoteChange(ctx, auth.Change{Group: g.ID(), Objects: "data plane " + req.GetId()})
	s.cfg.Refresh(ctx) // it may be connected to another server
	switch known, connected := s.cfg.Fleet.Forget(g.ID(), req.GetId()); {
	case !known:
		return nil, status.Errorf(codes.NotFound, "group %q has no data plane %q", g.ID(), req.GetId())
	case connected:
		return nil, status.Errorf(codes.FailedPrecondition, "data plane %q is connected: only an offline one can be forgotten", req.GetId())
	}
	s.cfg.Refresh(ctx) // reports it to the other servers
	return &musterv1.ForgetDataPlaneResponse{Removed: 1}, nil
}

// forgetOffline removes all stopped or all offline data planes and relays of a group.
func (s *Service) forgetOffline(ctx context.Context, g *state.Group, req *musterv1.ForgetDataPlaneRequest) (*musterv1.ForgetDataPlaneResponse, error) {
	if req.GetId() != "" {
		return nil, toStatus(&state.InvalidError{Field: "id", Reason: "must be empty with all_stopped or all_offline"})
	}
	s.cfg.Refresh(ctx)
	removed := s.cfg.Fleet.ForgetOffline(g.ID(), !req.GetAllOffline())
	auth.NoteChange(ctx, auth.Change{Group: g.ID(), Objects: fmt.Sprintf("offline data planes and relays: %d", removed)})
	s.cfg.Refresh(ctx) // reports it to the other servers
	return &musterv1.ForgetDataPlaneResponse{Removed: uint32(removed)}, nil
}

// Wait implements FleetService.
func (s *Service) Wait(req *musterv1.WaitRequest, stream grpc.ServerStreamingServer[musterv1.WaitResponse]) error {
	ctx := stream.Context()
	percent, least := uint32(100), uint32(1)
	if p := req.GetAckedPercent(); p != 0 {
		percent = p
	}
	if req.MinDataPlanes != nil {
		least = req.GetMinDataPlanes()
	}
	if percent > 100 {
		return toStatus(&state.InvalidError{Field: "acked_percent", Reason: "must be at most 100"})
	}
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return toStatus(err)
	}
	target := fleet.Version{Epoch: g.Epoch(), Revision: g.Revision()}
	if rev := req.GetRevision(); rev > target.Revision {
		return toStatus(&state.InvalidError{Field: "revision", Reason: fmt.Sprintf("%d does not exist yet; the group is at %d", rev, target.Revision)})
	} else if g.Skipped(rev) {
		return toStatus(&state.InvalidError{Field: "revision", Reason: fmt.Sprintf("%d does not exist; it may have been lost in a restore", rev)})
	} else if rev != 0 {
		target.Revision = rev
	}
	if req.GetTimeout() != nil {
		// Shorter than the caller's deadline, so that the answer can name who is missing.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, req.GetTimeout().AsDuration())
		defer cancel()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.draining, func() { cancel(errStopping) })()
	// Without the reports of the other servers, the wait could succeed without their data planes.
	if s.cfg.WaitReady != nil && !s.cfg.WaitReady(ctx) {
		return toStatus(raftstore.ErrNotReady)
	}
	s.cfg.Refresh(stream.Context())
	current := func() *state.Group { // data planes may refuse objects that are newer than the wait
		now, _ := s.groupOf(g.ID())
		if now == nil || !now.ExistsSince().Equal(g.ExistsSince()) {
			return g
		}
		return now
	}
	err = s.cfg.Fleet.Wait(ctx, g.ID(), fleet.WaitSpec{Version: target, Percent: percent, Min: max(least, g.Meta().GetMinDataPlanes())}, func(resp *musterv1.WaitResponse) error {
		maskDependencies(g, resp.GetMissing())
		namePlanes(current(), resp.GetMissing())
		return stream.Send(resp)
	})
	if err != nil && errors.Is(context.Cause(ctx), errStopping) {
		err = errStopping
	}
	if timedOut, ok := errors.AsType[*fleet.NotReachedError](err); ok {
		maskDependencies(g, timedOut.Last.GetMissing())
		namePlanes(current(), timedOut.Last.GetMissing())
	}
	return toStatus(err)
}

// xdsPort describes this server's xDS port, with the addresses of all servers.
func (s *Service) xdsPort() *musterv1.XDSPort {
	if s.cfg.XDS == nil || s.cfg.Servers == nil {
		return s.cfg.XDS
	}
	port := proto.CloneOf(s.cfg.XDS)
	for _, server := range s.cfg.Servers() {
		if address := server.GetXdsAddress(); address != "" {
			port.ClusterAddresses = append(port.ClusterAddresses, address)
		}
	}
	return port
}

// GetServerInfo implements AdminService.
func (s *Service) GetServerInfo(context.Context, *musterv1.GetServerInfoRequest) (*musterv1.GetServerInfoResponse, error) {
	_, addr, self := s.cfg.Store.Leader()
	return &musterv1.GetServerInfoResponse{
		ServerId:      s.cfg.ServerID,
		Version:       s.cfg.Version,
		Leader:        self,
		LeaderAddress: addr,
		Epoch:         s.cfg.Store.State().Epoch(),
		Xds:           s.xdsPort(),
		Level:         uint32(release.Current),
	}, nil
}
