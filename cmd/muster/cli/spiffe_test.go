package cli

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/join"
)

// workloadAPI offers everybody the first certificates, and the next ones once rotate is closed.
type workloadAPI struct {
	workload.UnimplementedSpiffeWorkloadAPIServer
	first, next *workload.X509SVIDResponse
	rotate      chan struct{}
}

func (w *workloadAPI) FetchX509SVID(_ *workload.X509SVIDRequest, stream grpc.ServerStreamingServer[workload.X509SVIDResponse]) error {
	_ = stream.Send(w.first)
	select {
	case <-w.rotate:
		_ = stream.Send(w.next)
	case <-stream.Context().Done():
	}
	<-stream.Context().Done()
	return nil
}

func (m *machine) svids(by *join.Authority, lifetime time.Duration) *workload.X509SVIDResponse {
	resp, dir := &workload.X509SVIDResponse{}, m.t.TempDir()
	for _, to := range []join.Subject{
		{Role: joinRoles["server"], ID: "a", Hosts: []string{"127.0.0.1"}},
		{Role: joinRoles["relay"], ID: "r"},
		{Role: joinRoles["relay"], ID: "foreign", Group: "other"},
		{Role: joinRoles["data-plane"], ID: "gw", Group: "default"},
	} {
		_, err := by.Provide(dir, to, time.Now(), lifetime)
		m.must(err)
		file, _ := join.Files(dir)
		cert, err := tls.LoadX509KeyPair(file, file)
		m.must(err)
		key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
		m.must(err)
		resp.Svids = append(resp.Svids, &workload.X509SVID{SpiffeId: cert.Leaf.URIs[0].String(), X509Svid: cert.Certificate[0], X509SvidKey: key, Bundle: cert.Certificate[1]})
	}
	return resp
}

// foreignAuthority is not named as a cluster's own, whose certificates must be younger than their group.
func (m *machine) foreignAuthority() *join.Authority {
	a, err := join.NewAuthority("example.org", time.Now())
	m.must(err)
	kept, err := a.Kept()
	m.must(err)
	cert, err := x509.ParseCertificate(kept.Certificate)
	m.must(err)
	key, err := x509.ParsePKCS8PrivateKey(kept.Key)
	m.must(err)
	cert.RawSubject, cert.Subject.CommonName = nil, "SPIRE"
	kept.Certificate, err = x509.CreateCertificate(rand.Reader, cert, cert, cert.PublicKey, key)
	m.must(err)
	a, err = join.LoadAuthority(kept)
	m.must(err)
	return a
}

func TestSPIFFESocket(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	authority := m.foreignAuthority()
	api := &workloadAPI{first: m.svids(authority, time.Hour), next: m.svids(authority, time.Until(time.Date(2100, 6, 1, 0, 0, 0, 0, time.UTC))), rotate: make(chan struct{})}
	ln, err := net.Listen("unix", filepath.Join(m.dir, "s"))
	m.must(err)
	agent := grpc.NewServer()
	workload.RegisterSpiffeWorkloadAPIServer(agent, api)
	go func() { _ = agent.Serve(ln) }()
	defer agent.Stop()

	const socket = "--spiffe-socket=s"
	server, _ := m.server(socket)
	m.vars["MUSTER_CA_FILE"] = "a/spiffe/ca.pem"
	m.storeSecret()
	addr, relay, _ := m.relay("r", m.xds, socket)
	foreign, _, _ := m.relay("foreign", m.xds, socket)
	gateway, stop := m.gateway("gw", foreign, socket)
	gateway.await(t, "is a relay of another group")
	stop()
	gateway, stop = m.gateway("gw", addr, socket)
	m.change(1)
	stranger, _ := m.gateway("x", addr, socket)
	stranger.await(t, "none with the path /group/GROUP/node/x")

	close(api.rotate)
	gateway.await(t, "certificate received.*expires=2100")
	relay.await(t, "TLS files reloaded.*expires=2100")
	server.await(t, "TLS files reloaded.*expires=2100")

	agent.Stop()
	stop()
	gateway, _ = m.gateway("gw", addr, socket)
	m.change(1)
	m.says(0, "", "certificate", "revoke", "data-plane/gw")
	gateway.await(t, "was revoked")
}
