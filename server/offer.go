package server

import (
	"context"
	"sync"
	"time"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/grouplist"
	"github.com/musterhq/muster/server/publish"
)

// offeredGroups follows the store with the groups that relays may follow.
type offeredGroups struct {
	mu    sync.Mutex
	seen  *state.State
	offer grouplist.Offer
	// grpc has the groups that have had proxyless gRPC clients since this server started. Relays
	// hold the resources of such clients in advance, to serve them while they are cut off.
	grpc map[string]bool
	// withheld has the groups whose newest revision this server does not serve.
	withheld map[string]bool
}

// update returns the offer for the store's current state, after it has noted that some groups have gRPC clients.
func (o *offeredGroups) update(store interface{ State() *state.State }, withGRPCClients ...string) grouplist.Offer {
	o.mu.Lock()
	defer o.mu.Unlock()
	st := store.State() // under the lock, so that the offer never goes back
	for id, g := range st.ChangedGroups(o.seen) {
		o.set(id, g)
	}
	o.seen = st
	for _, id := range withGRPCClients {
		if g, found := st.Group(id); found && g.ID() == id && !o.grpc[id] {
			if o.grpc == nil {
				o.grpc = map[string]bool{}
			}
			o.grpc[id] = true
			o.set(id, g)
		}
	}
	return o.offer
}

// noteWithheld marks the given groups as withheld, and no others.
func (o *offeredGroups) noteWithheld(ids map[string]bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	before := o.withheld
	o.withheld = ids
	for _, groups := range []map[string]bool{before, ids} {
		for id := range groups {
			if g, found := o.seen.Group(id); found && g.ID() == id && before[id] != ids[id] {
				o.set(id, g)
			}
		}
	}
}

// set lists a group. g is nil for a deleted one.
func (o *offeredGroups) set(id string, g *state.Group) {
	var served, pending *musterv1.RelayedGroup
	switch {
	case g == nil:
		delete(o.grpc, id)
	case g.Meta().GetTemplate() != "":
	case publish.Uncommitted(g): // if it were listed, a relay would wait for it, and not be ready for the others
		pending = &musterv1.RelayedGroup{Id: id, CreatedAt: g.Meta().GetCreatedAt()}
	default:
		meta := g.Meta()
		served = &musterv1.RelayedGroup{
			Id: id, Name: meta.GetName(), Labels: meta.GetLabels(), CreatedAt: meta.GetCreatedAt(), GrpcClients: o.grpc[id], Withheld: o.withheld[id],
		}
	}
	o.offer = grouplist.Offer{Served: o.offer.Served.With(id, served), Pending: o.offer.Pending.With(id, pending)}
}

const offerInterval = time.Second

// refreshOffer notes what the store does not know: the groups whose gRPC clients use other servers, and those that are withheld.
func (s *Server) refreshOffer(ctx context.Context) error {
	return every(ctx, offerInterval, func() {
		s.offered.update(s.store, s.fleet.GroupsWithGRPCClients()...)
		s.offered.noteWithheld(s.pub.WithheldGroups())
	})
}
