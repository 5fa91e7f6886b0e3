package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/internal/owner"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/relay"
)

// shape is the sizes of an installation. Writes go to one group with one data plane, which has the owners and the objects.
type shape struct {
	// groups are other groups, which are empty. There is at least one.
	groups int
	// agents belong to the other groups. Relays follow those; the first also follows the written group, and has the agents and
	// the data plane below it.
	agents, relays int
	// owners have a route and a global rule each.
	owners int
	// routes are spread over hosts. There is at least one host, and a route for each.
	routes, hosts           int
	consumers, certificates int
}

func (s shape) tenth() shape {
	for _, n := range []*int{&s.groups, &s.agents, &s.relays, &s.owners, &s.routes, &s.hosts, &s.consumers, &s.certificates} {
		*n = (*n + 9) / 10
	}
	return s
}

const writtenGroup = "group"

// site is an installation of a shape. The server and the first relay are processes; the other relays and the agents run here.
type site struct {
	shape
	name, dir string
	writes    []*write

	api       musterv1.AdminServiceClient
	fleet     musterv1.FleetServiceClient
	certs     *certificates
	processes []*measured // the server, then the relay if there is one
	clients   sync.WaitGroup
	stops     []func()
	n         int // counts the writes
}

func (s *site) stop() {
	for _, stop := range slices.Backward(s.stops) {
		stop()
	}
}

// start returns when every relay, agent and data plane has its configuration.
func (s *site) start(ctx context.Context) error {
	admin, server, err := s.startServer(ctx)
	if err != nil {
		return err
	}
	conn, err := dialEagerly(admin)
	if err != nil {
		return err
	}
	s.api, s.fleet = musterv1.NewAdminServiceClient(conn), musterv1.NewFleetServiceClient(conn)
	s.stops = append(s.stops, func() { _ = conn.Close() })
	if err := s.fill(ctx); err != nil {
		return err
	}
	nearest := server
	if s.relays > 0 {
		if nearest, err = s.spawn(ctx, "relay", "-id", "first", "-upstream", server, "-addr", "127.0.0.1:0", "-dir", s.dir); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	s.stops = append(s.stops, s.clients.Wait, cancel)
	var others []relay.Config
	for i := 1; i < s.relays; i++ {
		others = append(others, relay.Config{ID: fmt.Sprint("relay", i), Upstream: []string{server}, Labels: map[string]string{"role": "other"}})
	}
	for i := range s.agents {
		others = append(others, relay.Config{ID: fmt.Sprint("agent", i), Upstream: []string{nearest}, Groups: []string{groupName(i % max(s.groups, 1))}, Agent: true})
	}
	if err := s.startRelays(ctx, others); err != nil {
		return err
	}
	return s.startDataPlane(ctx, nearest)
}

// startDataPlane follows the written group without compression, as Envoy does.
func (s *site) startDataPlane(ctx context.Context, addr string) error {
	client, err := dataplane.New(dataplane.Config{
		Servers: []string{addr}, Insecure: true, Group: writtenGroup, NodeID: "plane", UserAgentName: "muster-bench", Logger: quiet(),
		Handler: dataplane.HandlerFunc(func(context.Context, *dataplane.Update) error { return nil }),
	})
	if err != nil {
		return err
	}
	s.run(ctx, client.Run)
	return until(ctx, "the data plane is configured", func() bool { return client.Status().Configured })
}

// run starts a client of the processes. Its failure shows when it does not become ready.
func (s *site) run(ctx context.Context, f func(context.Context) error) {
	s.clients.Go(func() { _ = f(ctx) })
}

// startServer returns the addresses of its admin and xDS ports.
func (s *site) startServer(ctx context.Context) (admin, xds string, err error) {
	raft, admin, err := twoPorts()
	if err != nil {
		return "", "", err
	}
	xds, err = s.spawn(ctx, "node", "-id", "site"+filepath.Base(s.dir), "-dir", filepath.Join(s.dir, "server"), "-raft", raft, "-admin", admin, "-addr", "127.0.0.1:0")
	return admin, xds, err
}

// spawn starts a process that is measured, and returns the address of its xDS port once it serves.
func (s *site) spawn(ctx context.Context, args ...string) (string, error) {
	c, err := spawn(ctx, args...)
	if err != nil {
		return "", err
	}
	s.processes, s.stops = append(s.processes, &measured{child: c, writes: map[*write]float64{}}), append(s.stops, c.stop)
	got, err := c.call(request{Do: "addr"})
	return got.Addr, err
}

func (s *site) startRelays(ctx context.Context, configs []relay.Config) error {
	for _, cfg := range configs {
		cfg.UpstreamInsecure, cfg.Insecure, cfg.Addr, cfg.DataDir, cfg.Logger = true, true, "127.0.0.1:0", filepath.Join(s.dir, cfg.ID), quiet()
		r, err := relay.New(cfg)
		if err != nil {
			return err
		}
		s.run(ctx, r.Run)
		if err := until(ctx, "a relay or agent serves", func() bool { return r.Ready() == nil }); err != nil {
			return errors.Join(err, r.Ready())
		}
	}
	return nil
}

// otherLabels returns labels that all relays select, with a value that differs by n.
func otherLabels(n int) map[string]string {
	return map[string]string{"role": "other", "n": fmt.Sprint(n)}
}

func (s *site) createGroup(ctx context.Context, id string, labels map[string]string) error {
	_, err := s.api.CreateGroup(asBench(ctx), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id, Labels: labels}})
	return err
}

func (s *site) fill(ctx context.Context) (err error) {
	var creations errgroup.Group
	creations.SetLimit(64)
	creations.Go(func() error { return s.createGroup(ctx, writtenGroup, nil) })
	for i := range max(s.groups, 1) {
		creations.Go(func() error { return s.createGroup(ctx, groupName(i), otherLabels(0)) })
	}
	if err := creations.Wait(); err != nil {
		return err
	}
	if s.certs, err = newCertificates(); err != nil {
		return err
	}
	upstream := &musterv1.Upstream{Id: "u", Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 8080}}}
	changes := []*musterv1.Change{put(&musterv1.Resource{Kind: &musterv1.Resource_Upstream{Upstream: upstream}})}
	for i := range max(s.routes, s.hosts, 1) {
		changes = append(changes, s.route(fmt.Sprint("r", i), "", fmt.Sprintf("c%d.example.com", i%max(s.hosts, 1))))
	}
	for i := range s.consumers {
		changes = append(changes, keyed(i, fmt.Sprint("key-", i)))
	}
	for i := range s.certificates {
		cert, err := s.certs.change(i)
		if err != nil {
			return err
		}
		changes = append(changes, cert)
	}
	for part := range slices.Chunk(changes, 3000) { // so that none times out on a busy machine
		if _, err := s.commit(ctx, "", part...); err != nil {
			return err
		}
	}
	for i := range s.owners {
		name := fmt.Sprint("o", i)
		if _, err := s.commit(ctx, name, s.route(name, name, firstHost), s.ban(name)); err != nil {
			return err
		}
	}
	return nil
}

const firstHost = "c0.example.com"

func ownedBy(name string) map[string]string {
	if name == "" {
		return nil
	}
	return map[string]string{owner.Label: name}
}

// route returns a route that differs for each write. It checks API keys if there are any.
func (s *site) route(id, ownerName string, hosts ...string) *musterv1.Change {
	r := &musterv1.Route{
		Id: id, Hosts: hosts, Uris: []string{"/" + id}, UpstreamId: "u", Labels: ownedBy(ownerName),
		Plugins: map[string]*structpb.Struct{"proxy-rewrite": config(map[string]any{"uri": fmt.Sprint("/v", s.n)})},
	}
	if ownerName != "" { // it may not use what others can change
		r.UpstreamId, r.Upstream = "", &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 8080}}}
	}
	if s.consumers > 0 {
		r.Plugins["key-auth"] = config(nil)
	}
	return put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}})
}

// ban returns an owner's global rule, which differs for each write.
func (s *site) ban(ownerName string) *musterv1.Change {
	const plugin = "ip-restriction"
	return put(&musterv1.Resource{Kind: &musterv1.Resource_GlobalRule{GlobalRule: &musterv1.GlobalRule{
		Id: owner.RuleID(ownerName, plugin), Labels: ownedBy(ownerName),
		Plugins: map[string]*structpb.Struct{plugin: config(map[string]any{"blacklist": []any{fmt.Sprintf("10.0.%d.%d", s.n/256, s.n%256)}})},
	}}})
}

func (s *site) commit(ctx context.Context, ownerName string, changes ...*musterv1.Change) (*musterv1.CommitResponse, error) {
	return s.api.Commit(asBench(ctx), &musterv1.CommitRequest{Group: writtenGroup, Owner: ownerName, Changes: changes})
}

// deliver commits a change, and waits until the data plane has acknowledged it.
func (s *site) deliver(ctx context.Context, ownerName string, change *musterv1.Change) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	resp, err := s.commit(ctx, ownerName, change)
	if err != nil {
		return err
	}
	wait, err := s.fleet.Wait(asBench(ctx), &musterv1.WaitRequest{Group: writtenGroup, Revision: resp.GetRevision(), AckedPercent: 100, MinDataPlanes: new(uint32(1))})
	for progress := (*musterv1.WaitResponse)(nil); err == nil && !progress.GetDone(); {
		progress, err = wait.Recv()
	}
	return err
}

// write is an operation that changes something each time.
type write struct {
	name string
	run  func(context.Context, *site) error
}

type writes struct {
	route, hostlessRoute, ownedRoute, ban, key, newKey, renewal, newCertificate, label, newGroup *write
}

func newWrites() writes {
	change := func(name, ownerName string, of func(*site) *musterv1.Change) *write {
		return &write{name, func(ctx context.Context, s *site) error { return s.deliver(ctx, ownerName, of(s)) }}
	}
	certificate := func(name string, number func(*site) int) *write {
		return &write{name, func(ctx context.Context, s *site) error {
			cert, err := s.certs.change(number(s))
			if err != nil {
				return err
			}
			return s.deliver(ctx, "", cert)
		}}
	}
	return writes{
		route:          change("a route", "", func(s *site) *musterv1.Change { return s.route("r0", "", firstHost) }),
		hostlessRoute:  change("a route without hosts", "", func(s *site) *musterv1.Change { return s.route("any", "") }),
		ownedRoute:     change("an owner's route", "o0", func(s *site) *musterv1.Change { return s.route("o0", "o0", firstHost) }),
		ban:            change("an owner's global rule", "o0", func(s *site) *musterv1.Change { return s.ban("o0") }),
		key:            change("a changed API key", "", func(s *site) *musterv1.Change { return keyed(0, fmt.Sprint("changed-", s.n)) }),
		newKey:         change("a new API key", "", func(s *site) *musterv1.Change { return keyed(s.consumers+s.n, fmt.Sprint("new-", s.n)) }),
		renewal:        certificate("a renewed certificate", func(*site) int { return 0 }),
		newCertificate: certificate("a new certificate", func(s *site) int { return s.certificates + s.n }),
		label: &write{"a group's label", func(ctx context.Context, s *site) error {
			group := &musterv1.Group{Id: groupName(0), Labels: otherLabels(s.n)}
			_, err := s.api.UpdateGroup(asBench(ctx), &musterv1.UpdateGroupRequest{Group: group, UpdateMask: []string{"labels"}})
			return err
		}},
		newGroup: &write{"a new group", func(ctx context.Context, s *site) error { return s.createGroup(ctx, fmt.Sprint("new", s.n), nil) }},
	}
}
