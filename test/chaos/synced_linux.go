package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/chaos/oracle"
)

// servedLimit is how long an acknowledged revision may take to reach Envoy's worker threads.
const servedLimit = 2 * time.Second

// run loads the data planes, changes the shop, steers its rollouts and compares the status with what
// is served, until ctx ends. It neither writes nor compares while gate is locked.
func (s *sites) run(ctx context.Context, gate *sync.RWMutex) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, p := range s.planes {
		wg.Go(func() { s.load(ctx, p) })
		wg.Go(func() { s.watch(ctx, p) })
	}
	for _, step := range []func(*node){
		func(n *node) { _, _ = s.mark(ctx, n) }, // the oracle's clients check the writes
		func(n *node) { s.compare(ctx, n) },
		func(n *node) { _ = s.steer(ctx, n) }, // any call may fail during a fault
	} {
		wg.Go(func() {
			for sleep.For(ctx, 400*time.Millisecond) {
				gate.RLock()
				if members := s.members(); len(members) > 0 {
					step(members[rand.IntN(len(members))])
				}
				gate.RUnlock()
			}
		})
	}
}

// callLimit is short, because a check waits for the calls that are under way.
const callLimit = 2 * time.Second

// mark commits a revision whose route /revision names it, and moves the upstream to its other port.
func (s *sites) mark(ctx context.Context, n *node) (uint64, error) {
	conn, err := s.conn(n)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(s.auth(ctx), callLimit)
	defer cancel()
	client := musterv1.NewAdminServiceClient(conn)
	group, err := client.GetGroup(ctx, &musterv1.GetGroupRequest{Group: shop, Stale: true})
	if err != nil {
		return 0, err
	}
	base := group.GetGroup().GetRevision()
	rewrite := &structpb.Struct{Fields: map[string]*structpb.Value{"uri": structpb.NewStringValue(fmt.Sprint("/", base+1))}}
	resp, err := client.Commit(ctx, &musterv1.CommitRequest{Group: shop, ExpectedRevision: &base, Changes: []*musterv1.Change{
		{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
			Id: shop, Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: int32(s.upstreamPorts[base%2])}}},
		}}}}},
		{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{
			Id: "revision", ServiceId: shop, Uris: []string{"/revision"}, Plugins: map[string]*structpb.Struct{"proxy-rewrite": rewrite},
		}}}}},
	}})
	if err != nil {
		return 0, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.marked[oracle.Version{Epoch: resp.GetEpoch(), Revision: resp.GetRevision()}] = true
	return resp.GetRevision(), nil
}

// serves returns nil if a data plane's route /revision names a revision from least to most.
func (s *site) serves(least, most uint64) error {
	path, err := probe{path: "/revision", want: 200}.send(connecting, s.origin())
	if err != nil {
		return err
	}
	if got, err := strconv.ParseUint(strings.TrimPrefix(path, "/"), 10, 64); err != nil || got < least || got > most {
		return fmt.Errorf("%s serves the route of revision %s, want %d", s.id, path[1:], least)
	}
	return nil
}

// listed returns a server's status of the shop's data planes.
func (s *sites) listed(ctx context.Context, n *node) (map[string]*musterv1.DataPlane, error) {
	conn, err := s.conn(n)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(s.auth(ctx), callLimit)
	defer cancel()
	resp, err := musterv1.NewFleetServiceClient(conn).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: shop})
	byID := map[string]*musterv1.DataPlane{}
	for _, dp := range resp.GetDataPlanes() {
		byID[dp.GetId()] = dp
	}
	return byID, err
}

// compare checks that each data plane that a server calls SYNCED serves that revision or a later one.
func (s *sites) compare(ctx context.Context, n *node) {
	var restarted []func() bool
	for _, p := range s.planes {
		killed, stopped := during(&p.outages), during(&p.stops)
		restarted = append(restarted, func() bool { return killed() || stopped() })
	}
	listed, _ := s.listed(ctx, n) // a server that is down says nothing
	for i, p := range s.planes {
		dp := listed[p.id]
		s.mu.Lock()
		marked := s.marked[oracle.Version{Epoch: dp.GetEpoch(), Revision: dp.GetRevision()}]
		s.mu.Unlock()
		if !marked || dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED || restarted[i]() {
			continue
		}
		s.synced.Add(1)
		err := until(ctx, servedLimit, n.id+" says SYNCED", func() error { return p.serves(dp.GetRevision()+s.skew.Load(), 1<<63) })
		if err != nil && ctx.Err() == nil && !restarted[i]() {
			s.report("%v", err)
		}
	}
}

// progress checks that a change can be written and reaches every data plane that runs.
func (s *sites) progress(ctx context.Context) error {
	var revision uint64
	err := until(ctx, healLimit, "a write to the shop", func() error {
		leader, err := s.leader(ctx, healLimit)
		if err == nil {
			revision, err = s.mark(ctx, leader)
		}
		return err
	})
	for _, p := range slices.DeleteFunc(slices.Clone(s.planes), func(p *site) bool { return !p.runs() }) {
		if err == nil {
			err = until(ctx, healLimit, "a change arrives", func() error { return p.serves(revision, 1<<63) })
		}
	}
	return err
}

// converge waits, while nobody writes, until every data plane is SYNCED at the shop's version and
// serves exactly what the servers store.
func (s *sites) converge(ctx context.Context) error {
	s.mu.Lock()
	clear(s.marked) // a restore may have taken them back
	s.mu.Unlock()
	return until(ctx, healLimit, "the sites converge", func() error {
		n := s.members()[rand.IntN(len(s.members()))]
		group, mark, err := s.stored(ctx, n)
		if err != nil {
			return err
		}
		listed, err := s.listed(ctx, n)
		if err != nil {
			return err
		}
		for _, p := range s.planes {
			dp := listed[p.id]
			if dp.GetState() != musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED || dp.GetEpoch() != group.GetEpoch() || dp.GetRevision() != group.GetRevision() {
				return fmt.Errorf("the shop is at %d.%d, and %s lists %s as {%v}", group.GetEpoch(), group.GetRevision(), n.id, p.id, dp)
			}
			if err := p.serves(mark, mark); err != nil {
				return err
			}
		}
		return s.onTheirSides(ctx, n, group.GetEpoch())
	})
}

// stored returns the shop and the revision that its route /revision names.
func (s *sites) stored(ctx context.Context, n *node) (*musterv1.Group, uint64, error) {
	conn, err := s.conn(n)
	if err != nil {
		return nil, 0, err
	}
	ctx, cancel := context.WithTimeout(s.auth(ctx), opTimeout)
	defer cancel()
	client := musterv1.NewAdminServiceClient(conn)
	group, err := client.GetGroup(ctx, &musterv1.GetGroupRequest{Group: shop})
	if err != nil {
		return nil, 0, err
	}
	route, err := client.GetResource(ctx, &musterv1.GetResourceRequest{Group: shop, Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_ROUTE, Id: "revision"}})
	if err != nil {
		return nil, 0, err
	}
	uri := route.GetResource().GetResource().GetRoute().GetPlugins()["proxy-rewrite"].GetFields()["uri"].GetStringValue()
	mark, err := strconv.ParseUint(strings.TrimPrefix(uri, "/"), 10, 64)
	return group.GetGroup(), mark, err
}
