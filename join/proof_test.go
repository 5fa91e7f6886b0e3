package join

import (
	"bytes"
	"context"
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/musterhq/muster/internal/rotation"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// relayed is what a relay gives to a process as the cluster's.
type relayed struct {
	musterv1.UnimplementedJoinServiceServer
	issuer      *Authority
	id          string
	authorities []byte
	version     uint64
	proof       []byte
}

func (r relayed) info() *musterv1.ClusterInfo {
	return &musterv1.ClusterInfo{Authorities: r.authorities, AuthoritiesVersion: r.version, AuthoritiesProof: r.proof}
}

func (r relayed) Join(_ context.Context, req *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	key := must(x509.ParseCertificateRequest(req.GetSigningRequest())).PublicKey
	cert, err := r.issuer.Issue(Subject{Role: req.GetRole(), ID: r.id}, key, time.Now(), time.Hour)
	return &musterv1.JoinResponse{Certificate: cert, Authorities: r.authorities, Cluster: r.info()}, err
}

func (r relayed) WatchCluster(_ *musterv1.WatchClusterRequest, stream grpc.ServerStreamingServer[musterv1.WatchClusterResponse]) error {
	return stream.Send(&musterv1.WatchClusterResponse{Cluster: r.info()})
}

// serve returns the address of a relay with a certificate of ca.
func (r relayed) serve(t *testing.T, ca *Authority) string {
	cert, ln := sign(ca, domain+"/relay/above"), must(net.Listen("tcp", "127.0.0.1:0"))
	srv := grpc.NewServer(grpc.Creds(credentials.NewServerTLSFromCert(&cert)))
	musterv1.RegisterJoinServiceServer(srv, r)
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(ln) })
	t.Cleanup(func() { srv.Stop(); serving.Wait() })
	return ln.Addr().String()
}

func TestKeeper_TakesOnlyCAsThatTheClusterSigned(t *testing.T) {
	ca, other := newCA(), newCA()
	rotated := must(LoadAuthority(must(rotation.Rotate(must(ca.Kept()), must(newCA().Kept()), time.Now()))))
	version, proof := rotated.record.GetVersion(), must(rotated.Proof())
	withOther := must(other.Kept())
	withOther.Old, withOther.Chain, withOther.Version = [][]byte{ca.cert.Raw}, [][]byte{ca.cert.Raw}, version
	foreign := must(LoadAuthority(withOther))
	for name, c := range map[string]struct {
		relayed
		cas, certificate bool // whether they are taken
	}{
		"a rotation":          {relayed{issuer: rotated, id: "r", authorities: rotated.PEM(), version: version, proof: proof}, true, true},
		"no signature":        {relayed{issuer: ca, id: "r", authorities: ca.PEM()}, false, false},
		"an unsigned CA":      {relayed{issuer: ca, id: "r", authorities: foreign.PEM()}, false, false},
		"an unsigned version": {relayed{issuer: ca, id: "r", authorities: ca.PEM(), version: version}, false, false},
		"a self-signed CA":    {relayed{issuer: ca, id: "r", authorities: foreign.PEM(), version: version, proof: must(foreign.Proof())}, false, false},
		"an added CA":         {relayed{issuer: ca, id: "r", authorities: slices.Concat(rotated.PEM(), other.PEM()), version: version, proof: proof}, false, false},
		"a removed CA":        {relayed{issuer: ca, id: "r", authorities: ca.PEM(), version: version, proof: proof}, false, false},
		"another version":     {relayed{issuer: ca, id: "r", authorities: rotated.PEM(), version: version + 1, proof: proof}, false, false},
		"another issuer":      {relayed{issuer: other, id: "r", authorities: rotated.PEM(), version: version, proof: proof}, true, false},
		"another holder":      {relayed{issuer: rotated, id: "s", authorities: rotated.PEM(), version: version, proof: proof}, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			address := c.serve(t, ca)
			if _, err := NewKeeper(t.Context(), KeeperConfig{Dir: t.TempDir(), Role: relay, ID: "r", Token: NewToken(ca, []string{address}).String()}); (err == nil) != c.certificate {
				t.Errorf("a join: %v", err)
			}
			if err := storedKeeper(t, ca, time.Now(), address).Renew(t.Context()); (err == nil) != c.certificate {
				t.Errorf("a renewal: %v", err)
			}
			k := storedKeeper(t, ca, time.Now(), address)
			_ = k.Update(t.Context()) // its renewal may fail
			want, passed := ca.PEM(), k.Cluster().GetCluster()
			if c.cas {
				want = c.authorities
			}
			if !bytes.Equal(k.Identity().authorities, want) || (passed != nil) != c.cas {
				t.Errorf("after a watch it passes on %v and trusts\n%s", passed, k.Identity().authorities)
			}
			if err := checkProof([]*x509.Certificate{ca.cert}, passed.GetAuthorities(), passed); c.cas && err != nil {
				t.Errorf("its clients refuse what it passes on: %v", err)
			}
		})
	}
}
