package admin

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/resource"
)

// A command line converts objects to YAML and back, and loses the fields that it does not know.
// It must therefore neither read nor replace an object that has any.

// rememberedConnections bounds Service.legacyClients.
const rememberedConnections = 4096

// clientLevel returns the level of the caller. Programs other than the command line that state none
// count as current: protobuf keeps the fields that they do not know.
func (s *Service) clientLevel(ctx context.Context) level.Level {
	if stated := metadata.ValueFromIncomingContext(ctx, level.Header); len(stated) > 0 {
		return max(level.First, level.Parse(stated[0]))
	}
	agent := metadata.ValueFromIncomingContext(ctx, "user-agent")
	if len(agent) == 0 || !strings.HasPrefix(agent[0], "muster-cli/") {
		return level.Newest
	}
	if p, ok := peer.FromContext(ctx); ok && s.legacyClients.Contains(p.Addr) && !ofFirstRelease(agent[0]) {
		return level.Oldest
	}
	return level.First
}

// noteLegacyClient records that the caller's connection may be that of a command line of level 2. Neither
// released command line states a level, and a build may lack its version. Before it replaces an
// object, a command line of level 2 lists resources with `settings` or gets the object, on the same connection.
// One of level 1 never sets `settings`, and gets an object only to print it.
func (s *Service) noteLegacyClient(ctx context.Context) {
	if p, ok := peer.FromContext(ctx); ok && s.clientLevel(ctx) == level.First {
		s.legacyClients.Add(p.Addr, struct{}{}) // a pointer, which no later connection can have
	}
}

// checkReader refuses an object of which the caller would lose a field.
func checkReader(client level.Level, r *musterv1.Resource) error {
	if path := client.Drops(r); path != "" {
		return fmt.Errorf("%w: %s has %s, which this command line (level %s) does not know and would drop; upgrade the muster command",
			raftstore.ErrRefused, display.TitleOf(r), path, client)
	}
	return nil
}

// checkWriter refuses to replace objects of which the caller does not know every field.
func (s *Service) checkWriter(ctx context.Context, req *musterv1.CommitRequest) error {
	client := s.clientLevel(ctx)
	if client >= level.Newest {
		return nil
	}
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return err
	}
	for _, c := range req.GetChanges() {
		// A caller that sends such a field knows it, whatever its connection suggests.
		if e, ok := g.View().Get(resource.KeyOf(c.GetPut())); ok && client.Drops(c.GetPut()) == "" {
			if err := checkReader(client, e.Resource); err != nil {
				return err
			}
		}
	}
	return nil
}
