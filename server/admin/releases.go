package admin

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/fleet"
)

// This file keeps what this release has added to objects away from programs of the previous one.

// checkAdditions refuses an outcome with something new in an object, while a server, or a connected gateway, agent or relay of the
// group, is of the previous release.
func (s *Service) checkAdditions(ctx context.Context, after state.Outcome) error {
	for _, c := range after.Changes {
		path := s.added.In(resourceOf(c.After))
		if path == "" || path == s.added.In(resourceOf(c.Before)) {
			continue
		}
		return s.requireCurrent(ctx, after.Group.ID(), fmt.Sprintf("%s has %s", c.Key, path))
	}
	return nil
}

// requireCurrent refuses what a cause describes while a server, or a connected gateway, agent or relay of the group, is of the previous release.
func (s *Service) requireCurrent(ctx context.Context, group, cause string) error {
	what := fmt.Sprintf("%s, which needs release %s", cause, release.Current)
	if err := s.cfg.CheckServers(ctx, release.Current); err != nil {
		return fmt.Errorf("%w: %s on every server: %w", raftstore.ErrRefused, what, err)
	}
	if older := s.olderPlanes(group); len(older) > 0 {
		return fmt.Errorf("%w: %s; upgrade %s first", raftstore.ErrRefused, what, some(older))
	}
	return nil
}

// olderPlanes names the connected gateways, agents and relays of a group that are older than this release.
func (s *Service) olderPlanes(group string) (names []string) {
	for _, r := range s.cfg.Fleet.Relays(group) {
		if r.GetConnected() && release.Number(r.GetLevel()) < release.Current {
			names = append(names, "the agent or relay "+r.GetId())
		}
	}
	for _, dp := range s.cfg.Fleet.List(group, fleet.ListOptions{}) {
		connected := dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_OFFLINE
		if n := release.Number(dp.GetLevel()); connected && n != 0 && n < release.Current {
			names = append(names, "the gateway "+dp.GetId())
		}
	}
	return names
}

// cliRelease returns the release of a caller that is muster's command line. Other programs count as current: protobuf keeps the
// fields that they do not know.
func cliRelease(ctx context.Context) release.Number {
	if agent := metadata.ValueFromIncomingContext(ctx, "user-agent"); len(agent) == 0 || !strings.HasPrefix(agent[0], "muster-cli/") {
		return release.Current
	}
	if stated := metadata.ValueFromIncomingContext(ctx, release.Header); len(stated) > 0 {
		return release.Parse(stated[0])
	}
	return 0
}

// checkReader refuses an object of which a command line would lose a field, when it converts the object to YAML and back.
func (s *Service) checkReader(cli release.Number, r *musterv1.Resource) error {
	if cli >= release.Current {
		return nil
	}
	if path := s.added.FieldIn(r); path != "" {
		return fmt.Errorf("%w: %s has %s, which this command line of release %s does not know and would drop; upgrade the muster command",
			raftstore.ErrRefused, display.TitleOf(r), path, cli)
	}
	return nil
}

// checkWriter refuses to replace objects of which the caller does not know every field.
func (s *Service) checkWriter(ctx context.Context, req *musterv1.CommitRequest) error {
	cli := cliRelease(ctx)
	if cli >= release.Current {
		return nil
	}
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return err
	}
	for _, c := range req.GetChanges() {
		if e, ok := g.View().Get(resource.KeyOf(c.GetPut())); ok {
			if err := s.checkReader(cli, e.Resource); err != nil {
				return err
			}
		}
	}
	return nil
}
