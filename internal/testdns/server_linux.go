package testdns

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// A Handler returns the addresses of a name, or none if it does not exist. If ok is false, the query gets no
// response. Handlers run concurrently.
type Handler func(name string, ipv6 bool) (addrs []string, ok bool)

// Silent is the Handler of a name server that is down.
func Silent(string, bool) ([]string, bool) { return nil, false }

// Only returns a Handler that knows one name.
func Only(name string, addrs ...string) Handler {
	return func(asked string, _ bool) ([]string, bool) {
		if asked != name {
			return nil, true
		}
		return addrs, true
	}
}

// Server is a name server on UDP port 53.
type Server struct {
	ip      string
	conn    net.PacketConn
	handler atomic.Pointer[Handler]
}

// Start serves on a loopback address until the test ends. Call [Enter] first.
func Start(t *testing.T, ip string, h Handler) *Server {
	t.Helper()
	conn, err := net.ListenPacket("udp", ip+":53")
	if err != nil {
		t.Fatal(err)
	}
	// Linux's default buffer holds about 256 queries. A resolver can send twice as many before the server gets to read.
	if err := conn.(*net.UDPConn).SetReadBuffer(4 << 20); err != nil {
		_ = conn.Close()
		t.Fatal(err)
	}
	s := &Server{ip: ip, conn: conn}
	s.Set(h)
	var running sync.WaitGroup
	t.Cleanup(func() {
		_ = conn.Close()
		running.Wait()
	})
	running.Go(func() {
		for {
			query := make([]byte, 1500)
			n, peer, err := conn.ReadFrom(query)
			if err != nil {
				return
			}
			running.Go(func() {
				if response := s.respond(query[:n]); response != nil {
					_, _ = conn.WriteTo(response, peer) // as a lost packet
				}
			})
		}
	})
	return s
}

// Set replaces the handler.
func (s *Server) Set(h Handler) { s.handler.Store(&h) }

// Stop closes the port, so that lookups fail at once.
func (s *Server) Stop() { _ = s.conn.Close() }

func (s *Server) respond(query []byte) []byte {
	var m dnsmessage.Message
	if m.Unpack(query) != nil || len(m.Questions) != 1 {
		return nil
	}
	q := m.Questions[0]
	addrs, ok := (*s.handler.Load())(strings.ToLower(strings.TrimSuffix(q.Name.String(), ".")), q.Type == dnsmessage.TypeAAAA)
	if !ok {
		return nil
	}
	m.Response, m.RecursionAvailable, m.Additionals = true, true, nil
	if len(addrs) == 0 {
		m.RCode = dnsmessage.RCodeNameError
	}
	header := dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class, TTL: 1}
	for _, text := range addrs {
		switch a := netip.MustParseAddr(text); {
		case a.Is4() && q.Type == dnsmessage.TypeA:
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: a.As4()}})
		case a.Is6() && q.Type == dnsmessage.TypeAAAA:
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: a.As16()}})
		}
	}
	response, _ := m.Pack() // nil after an error
	return response
}
