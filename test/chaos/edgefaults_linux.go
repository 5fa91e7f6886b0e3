package main

import (
	"context"
	crand "crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/test/chaos/faultfs"
	"github.com/musterhq/muster/test/chaos/netlab"
)

// edgeFaults are what the links and disks of small sites do.
func edgeFaults() (faults []fault) {
	for _, command := range []string{"relay", "agent", "gateway"} {
		faults = append(faults,
			fault{row: "20", name: command + "'s disk hangs", weight: 1, run: hangSite(command)},
			fault{row: "20", name: command + " on a slow link", weight: 1, run: slowSite(command)})
	}
	return faults
}

// last returns the last site with a command: the second relay, or a data plane below the relays.
func (s *sites) last(command string) *site {
	same := slices.DeleteFunc(s.all(), func(p *site) bool { return p.command != command })
	return same[len(same)-1]
}

// status returns the revision that the servers list for a site, and what it reports as failing.
func (s *sites) status(ctx context.Context, p *site) (revision uint64, failing []*musterv1.FailingDependency, err error) {
	conn, err := s.conn(s.members()[0])
	if err != nil {
		return 0, nil, err
	}
	ctx, cancel := context.WithTimeout(s.auth(ctx), callLimit)
	defer cancel()
	resp, err := musterv1.NewFleetServiceClient(conn).ListDataPlanes(ctx, &musterv1.ListDataPlanesRequest{Group: shop})
	for _, dp := range resp.GetDataPlanes() {
		if dp.GetId() == p.id {
			return dp.GetRevision(), dp.GetFailingDependencies(), nil
		}
	}
	for _, r := range resp.GetRelays() {
		if r.GetId() == p.id && r.GetConnected() {
			return r.GetServedRevision(), r.GetFailingDependencies(), nil
		}
	}
	return 0, nil, errors.Join(err, fmt.Errorf("%s is not listed", p.id))
}

// reaches checks that a new change arrives at a site.
func (s *sites) reaches(ctx context.Context, p *site, limit time.Duration) error {
	var revision uint64
	err := until(ctx, healLimit, "a write to the shop", func() (err error) {
		revision, err = s.mark(ctx, s.members()[0])
		return err
	})
	if err != nil {
		return err
	}
	return until(ctx, limit, "a change arrives at "+p.id, func() error {
		if p.command != "relay" {
			return p.serves(revision, 1<<63)
		}
		served, _, err := s.status(ctx, p)
		if err == nil && served < revision {
			return fmt.Errorf("it serves revision %d, want %d", served, revision)
		}
		return err
	})
}

// awaitDisk waits until the status names a site's disk, or no longer does.
func (s *sites) awaitDisk(ctx context.Context, p *site, named bool) error {
	return until(ctx, healLimit, fmt.Sprintf("row 20: the status names the disk of %s: %t", p.id, named), func() error {
		_, failing, err := s.status(ctx, p)
		if err == nil && named != slices.ContainsFunc(failing, func(d *musterv1.FailingDependency) bool { return d.GetKind() == "disk" && d.GetAddress() == p.dir }) {
			return fmt.Errorf("it reports %v", failing)
		}
		return err
	})
}

// hangSite moves a site to a disk that then hangs. Changes must arrive, the status and the log must name the
// disk, and the disk must catch up.
func hangSite(command string) func(context.Context, *world, *rand.Rand) error {
	return func(ctx context.Context, w *world, _ *rand.Rand) (err error) {
		s, p := w.sites, w.sites.last(command)
		own, mount := p.dir, p.dir+".disk"
		if err := os.MkdirAll(mount, 0o700); err != nil {
			return err
		}
		disk, err := faultfs.Mount(own, mount)
		if err != nil {
			return err
		}
		defer func() {
			disk.Resume()
			err = errors.Join(err, s.restart(ctx, p, false, func() error { p.dir = own; return disk.Close() }))
		}()
		if err := s.restart(ctx, p, false, func() error { p.dir = mount; return nil }); err != nil {
			return err
		}
		if err := s.reaches(ctx, p, healLimit); err != nil {
			return err
		}
		disk.Hang()
		if err := errors.Join(s.reaches(ctx, p, healLimit), s.awaitDisk(ctx, p, true), s.reaches(ctx, p, healLimit)); err != nil {
			return err
		}
		if !strings.Contains(p.lastRun(), "the disk does not respond") {
			return violated("row 20: %s does not say that its disk hangs: %s", p.id, p.logTail(1000))
		}
		disk.Resume()
		return s.awaitDisk(ctx, p, false)
	}
}

// slowLink has 256 kbit/s, and a round trip of 600 ms.
var slowLink = netlab.Shape{Delay: 300 * time.Millisecond, Rate: 32_000}

// slowSite puts a slow link between a site and the first relay, and cuts it in the middle of a change that
// takes many seconds.
func slowSite(command string) func(context.Context, *world, *rand.Rand) error {
	return func(ctx context.Context, w *world, random *rand.Rand) (err error) {
		s, p := w.sites, w.sites.last(command)
		relay, before := s.relays[0].xdsAddr(), []string{s.relays[0].xdsAddr(), s.relays[1].xdsAddr()}
		if command == "relay" {
			before = s.advertisedAddrs(xdsPort)
		}
		// The change must pass within 20 s: certificates last a minute here, and their connections end with them.
		bytes := 13 * slowLink.Rate
		if command == "gateway" {
			bytes /= 2 // it does not compress
		}
		link, err := netlab.NewLink(netlab.HubIP+":0", relay, slowLink)
		if err != nil {
			return err
		}
		defer func() {
			err = errors.Join(err, s.restart(ctx, p, false, func() error { p.servers = before; return nil }), s.ballast(ctx, ballastRoutes))
			link.Close()
		}()
		if err := s.restart(ctx, p, false, func() error { p.servers = []string{link.Addr()}; return nil }); err != nil {
			return err
		}
		if err := errors.Join(s.reaches(ctx, p, healLimit), s.ballast(ctx, bytes)); err != nil {
			return err
		}
		sleep.For(ctx, between(random, time.Second, 5*time.Second))
		link.Close()
		again, err := netlab.NewLink(link.Addr(), relay, slowLink)
		if err != nil {
			return err
		}
		link = again
		return s.reaches(ctx, p, 3*healLimit)
	}
}

// ballastRoutes is over how many routes the ballast is spread, as a response may have only 4 KiB.
const ballastRoutes = 250

// ballast gives the shop a host whose routes have so many bytes that do not compress.
func (s *sites) ballast(ctx context.Context, bytes int) error {
	changes := []*musterv1.Change{put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{
		Id: "ballast", Hosts: []string{"ballast.example.com"}, Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1", Port: 1}}},
	}}})}
	for i := range ballastRoutes {
		id, body := fmt.Sprint("ballast-", i), make([]byte, bytes/ballastRoutes)
		_, _ = crand.Read(body) // never fails
		mocking := &structpb.Struct{Fields: map[string]*structpb.Value{"response_example": structpb.NewStringValue(base64.StdEncoding.EncodeToString(body))}}
		changes = append(changes, put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{
			Id: id, ServiceId: "ballast", Uris: []string{"/" + id}, Plugins: map[string]*structpb.Struct{"mocking": mocking},
		}}}))
	}
	return s.write(ctx, shop, changes...)
}
