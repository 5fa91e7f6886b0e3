package e2e

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

// leakPeer is a node, a store or another service that keeps every byte that it gets.
type leakPeer struct {
	port int
	mu   sync.Mutex
	got  bytes.Buffer
}

func (p *leakPeer) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.got.Write(b)
}

func (p *leakPeer) String() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.got.String()
}

type copyingListener struct {
	net.Listener
	to io.Writer
}

func (l copyingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return copyingConn{conn, io.TeeReader(conn, l.to)}, nil
}

type copyingConn struct {
	net.Conn
	r io.Reader
}

func (c copyingConn) Read(b []byte) (int, error) { return c.r.Read(b) }

// peer returns the peer with a name, which it starts at the first call. protocol is tcp, udp, kafka, or "" for HTTP.
func (s *leakSite) peer(name, protocol string) *leakPeer {
	if s.peers[name] != nil {
		return s.peers[name]
	}
	p := &leakPeer{}
	s.peers[name] = p
	var serving sync.WaitGroup
	s.t.Cleanup(serving.Wait)
	if protocol == "udp" {
		conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		s.check(err)
		s.check(conn.SetReadBuffer(4 << 20))
		s.t.Cleanup(func() { _ = conn.Close() })
		serving.Go(func() { _, _ = io.CopyBuffer(struct{ io.Writer }{p}, struct{ io.Reader }{conn}, make([]byte, 1<<16)) })
		p.port = conn.LocalAddr().(*net.UDPAddr).Port
		return p
	}
	plain, err := net.Listen("tcp", loopback(0))
	s.check(err)
	listener := copyingListener{plain, p}
	p.port = plain.Addr().(*net.TCPAddr).Port
	switch protocol {
	case "kafka":
		listen := func(string, string) (net.Listener, error) { return listener, nil }
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "requests"), kfake.ListenFn(listen),
			kfake.EnableSASL(), kfake.Superuser("PLAIN", "alice", s.plant(name, name+".brokers.sasl_config.password")))
		s.check(err)
		s.t.Cleanup(cluster.Close)
	case "tcp":
		s.t.Cleanup(func() { _ = listener.Close() })
		serving.Go(func() {
			for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
				serving.Go(func() {
					defer conn.Close()
					_, _ = io.Copy(io.Discard, conn) // until the data plane ends
				})
			}
		})
	default:
		server := &http.Server{Handler: http.HandlerFunc(agreeWithAll), ReadHeaderTimeout: time.Minute}
		s.t.Cleanup(func() { _ = server.Close() })
		serving.Go(func() { _ = server.Serve(listener) })
	}
	return p
}

// agreeWithAll responds as Elasticsearch does to a batch, and as OPA does to an allowed request.
func agreeWithAll(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	_, _ = io.WriteString(w, `{"errors": false, "result": {"allow": true}}`)
}
