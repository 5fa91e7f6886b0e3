package server

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// grpcGroups are the groups that have had proxyless gRPC clients since this server started. Relays
// hold the resources of such clients in advance, to serve them while they are cut off.
type grpcGroups struct {
	ids     sync.Map
	changes atomic.Uint64
}

func (g *grpcGroups) add(id string) {
	if _, had := g.ids.LoadOrStore(id, struct{}{}); !had {
		g.changes.Add(1)
	}
}

func (g *grpcGroups) has(id string) bool {
	_, ok := g.ids.Load(id)
	return ok
}

const grpcSearchInterval = time.Second

// findGRPCClients adds the groups whose gRPC clients use other servers, and removes deleted groups.
func (s *Server) findGRPCClients(ctx context.Context) error {
	return every(ctx, grpcSearchInterval, func() {
		deleted := map[any]bool{}
		for id := range s.grpcGroups.ids.Range {
			deleted[id] = true
		}
		for group := range s.store.State().Groups() {
			id := group.ID()
			delete(deleted, id)
			if !s.grpcGroups.has(id) && s.fleet.HasGRPCClients(id) {
				s.grpcGroups.add(id)
			}
		}
		for id := range deleted {
			s.grpcGroups.ids.Delete(id)
		}
	})
}
