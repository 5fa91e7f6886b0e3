package relayapi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

// follower is an open stream.
type follower struct {
	*attend
	mu sync.Mutex
}

func (f *follower) Send(resp *musterv1.AttendResponse) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.attend.Send(resp)
}

// follow opens a stream, which ends with the test.
func follow(ctx context.Context, t *testing.T, s *Service, h *musterv1.RelayHello) *follower {
	f := &follower{attend: &attend{ctx: ctx, requests: make(chan *musterv1.AttendRequest)}}
	var running sync.WaitGroup
	running.Go(func() { _ = s.Attend(f) })
	t.Cleanup(running.Wait)
	f.requests <- &musterv1.AttendRequest{Request: &musterv1.AttendRequest_Hello{Hello: h}}
	return f
}

// told describes the responses since the last call.
func (f *follower) told() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []string
	for _, resp := range f.sent {
		var words []string
		for _, g := range resp.GetGroups().GetGroups() {
			words = append(words, g.GetId())
		}
		if resp.GetUrgent() {
			words = append(words, "urgent:"+strings.Join(resp.GetUrgentGroups(), ","))
		}
		all = append(all, "["+strings.Join(words, " ")+"]")
	}
	f.sent = nil
	return strings.Join(all, "")
}

// toldSoon returns what each follower has been told after the next check.
func toldSoon(followers ...*follower) (all []string) {
	time.Sleep(checkInterval)
	synctest.Wait()
	for _, f := range followers {
		all = append(all, f.told())
	}
	return all
}

// counted counts the calls of Groups.
type counted struct {
	*shifting
	lists atomic.Int64
}

func (c *counted) Groups() ([]*musterv1.RelayedGroup, error) {
	c.lists.Add(1)
	return c.shifting.Groups()
}

func TestAttend_TellsEachRelayOfItsOwnGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := &counted{shifting: &shifting{wake: make(chan struct{}, 1)}}
		s := service()
		s.cfg.Groups, s.cfg.Authorize = groups, auth.DataPlanes{TrustDomain: "example.org", Plaintext: true}.AuthorizeRelay
		uri, _ := url.Parse("spiffe://example.org/relay/scoped/group/prod")
		scoped := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{}, AuthInfo: credentials.TLSInfo{
			State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{URIs: []*url.URL{uri}}}}},
		}})
		north := map[string]string{"site": "north"}
		followers := []*follower{
			follow(t.Context(), t, s, &musterv1.RelayHello{Relay: "all"}),
			follow(t.Context(), t, s, &musterv1.RelayHello{Relay: "agent", Groups: []string{"a"}, Agent: true}),
			follow(t.Context(), t, s, &musterv1.RelayHello{Relay: "north", Labels: north}),
			follow(scoped, t, s, &musterv1.RelayHello{Relay: "scoped"}),
		}
		toldSoon(followers...)
		type list = []*musterv1.RelayedGroup
		for _, step := range []struct {
			name   string
			groups list
			want   []string // by follower
		}{
			{"a new group", list{{Id: "a"}}, []string{"[a]", "[a]", "", ""}},
			{"no change", list{{Id: "a"}}, []string{"", "", "", ""}},
			{"another", list{{Id: "b", Name: "prod"}, {Id: "a"}}, []string{"[a b]", "", "", "[b]"}},
			{"a label", list{{Id: "a"}, {Id: "b", Name: "prod", Labels: north}}, []string{"[a b]", "", "[b]", "[b]"}},
			{"a name outside the scope", list{{Id: "a"}, {Id: "b", Name: "test", Labels: north}}, []string{"[a b]", "", "[b]", "[]"}},
			{"the label goes", list{{Id: "a"}, {Id: "b", Name: "test"}}, []string{"[a b]", "", "[]", ""}},
			{"a deletion", list{{Id: "b", Name: "test"}}, []string{"[b]", "[]", "", ""}},
		} {
			groups.lists.Store(0)
			groups.become(step.groups...)
			if got := toldSoon(followers...); !slices.Equal(got, step.want) || groups.lists.Load() != 1 {
				t.Errorf("%s: told %q after %d lists, want %q after one", step.name, got, groups.lists.Load(), step.want)
			}
		}
	})
}

func TestAttend_HurriesOnlyTheRelaysOfAGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := service()
		ofA := follow(t.Context(), t, s, &musterv1.RelayHello{Relay: "x", Groups: []string{"a"}})
		ofB := follow(t.Context(), t, s, &musterv1.RelayHello{Relay: "y", Groups: []string{"b"}})
		unlisted := follow(t.Context(), t, s, &musterv1.RelayHello{Relay: "z", Groups: []string{"a former name"}})
		unlisted.requests <- &musterv1.AttendRequest{Request: &musterv1.AttendRequest_Report{Report: &musterv1.RelayReport{
			Relays: []*musterv1.RelayState{{Id: "z", Level: uint32(release.Current), Groups: []*musterv1.RelayedVersion{{Group: "a"}}}},
		}}}
		toldSoon(ofA, ofB, unlisted)
		expect := func(when string, want ...string) {
			if got := toldSoon(ofA, ofB, unlisted); !slices.Equal(got, want) {
				t.Errorf("%s: told %q, want %q", when, got, want)
			}
		}
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			_ = s.cfg.Fleet.Wait(ctx, "a", fleet.WaitSpec{Percent: 100, Min: 1}, func(*musterv1.WaitResponse) error { return nil })
		}()
		synctest.Wait()
		expect("during a wait", "[urgent:a]", "", "[urgent:a]")
		cancel()
		synctest.Wait()
		expect("after it", "[]", "", "[]")
		s.cfg.Fleet.SetUpstreamWaiting([]string{"a"})
		expect("when the upstream waits", "[urgent:a]", "", "[urgent:a]")
	})
}
