package relayapi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/url"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
)

type renaming struct {
	mu   sync.Mutex
	name string
	wake chan struct{}
}

func (r *renaming) Groups() ([]*musterv1.RelayedGroup, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return []*musterv1.RelayedGroup{{Id: "g-1", Name: r.name}}, nil
}
func (r *renaming) Watch() (<-chan struct{}, func()) { return r.wake, func() {} }

// A relay's certificate names prod; the group is renamed while its data planes are connected to the
// relay, whose stream of the group goes on.
func TestAttend_AcceptsReportsOnARenamedGroup(t *testing.T) {
	groups := &renaming{name: "prod", wake: make(chan struct{}, 1)}
	f := fleet.New(fleet.Config{Now: time.Now})
	f.Published("g-1", fleet.Version{Epoch: 1, Revision: 5})
	s := New(Config{
		Authorize: auth.DataPlanes{TrustDomain: "example.org"}.AuthorizeRelay, Groups: groups, Fleet: f,
		Route: func() *musterv1.RelayRoute { return &musterv1.RelayRoute{} },
	})
	uri, _ := url.Parse("spiffe://example.org/relay/r/group/prod")
	leaf := &x509.Certificate{URIs: []*url.URL{uri}}
	ctx, cancel := context.WithCancel(peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{}, AuthInfo: credentials.TLSInfo{
		State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{leaf}}},
	}}))
	a := &attend{ctx: ctx, requests: make(chan *musterv1.AttendRequest)}
	done := make(chan error, 1)
	go func() { done <- s.Attend(a) }()
	defer func() { cancel(); <-done }()
	tell := func(number, revision uint64) {
		a.requests <- &musterv1.AttendRequest{Request: &musterv1.AttendRequest_Report{Report: &musterv1.RelayReport{Number: number,
			DataPlanes: []*musterv1.DataPlane{{Id: "dp", Group: "g-1", Epoch: 1, Revision: revision, State: musterv1.DataPlaneState_DATA_PLANE_STATE_SYNCED,
				Types: []*musterv1.TypeStatus{{TypeUrl: "t", AckedRevision: revision}}}}}}}
	}
	a.requests <- hello(func(h *musterv1.RelayHello) { h.Relay = "r" })
	tell(1, 5)
	for len(f.List("g-1", fleet.ListOptions{})) == 0 { // the report has arrived
		time.Sleep(time.Millisecond)
	}
	groups.mu.Lock()
	groups.name = "legacy"
	groups.mu.Unlock()
	groups.wake <- struct{}{}
	f.Published("g-1", fleet.Version{Epoch: 1, Revision: 6})
	tell(2, 6)
	tell(3, 6)
	wait, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	err := f.Wait(wait, "g-1", fleet.WaitSpec{Version: fleet.Version{Epoch: 1, Revision: 6}, Percent: 100, Min: 1}, func(*musterv1.WaitResponse) error { return nil })
	if err != nil {
		t.Errorf("a wait for what the data plane has acknowledged: %v; it is %v", err, f.List("g-1", fleet.ListOptions{}))
	}
}
