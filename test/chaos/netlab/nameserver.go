package netlab

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/net/dns/dnsmessage"
)

// Zone maps names, without the final dot, to IPv4 addresses. It is safe for concurrent use.
type Zone struct{ addresses sync.Map }

// Set gives a name its only address.
func (z *Zone) Set(name, ip string) { z.addresses.Store(name+".", netip.MustParseAddr(ip).As4()) }

// NameServer serves a zone over UDP, with a TTL of one second.
type NameServer struct {
	// Silent makes it drop all queries, as when its host is down.
	Silent atomic.Bool

	conn net.PacketConn
	zone *Zone
	wg   sync.WaitGroup
}

// NewNameServer listens on an address of this namespace.
func NewNameServer(listen string, zone *Zone) (*NameServer, error) {
	conn, err := net.ListenPacket("udp", listen)
	if err != nil {
		return nil, err
	}
	s := &NameServer{conn: conn, zone: zone}
	s.wg.Go(s.serve)
	return s, nil
}

// Close stops the server and waits for it.
func (s *NameServer) Close() {
	_ = s.conn.Close()
	s.wg.Wait()
}

func (s *NameServer) serve() {
	buf := make([]byte, 1500)
	for {
		n, peer, err := s.conn.ReadFrom(buf)
		if err != nil {
			return
		}
		var query dnsmessage.Message
		if s.Silent.Load() || query.Unpack(buf[:n]) != nil || len(query.Questions) != 1 {
			continue
		}
		if response, err := s.zone.respond(query.ID, query.Questions[0]).Pack(); err == nil {
			_, _ = s.conn.WriteTo(response, peer) // the client asks again
		}
	}
}

func (z *Zone) respond(id uint16, q dnsmessage.Question) *dnsmessage.Message {
	response := &dnsmessage.Message{
		Header:    dnsmessage.Header{ID: id, Response: true, Authoritative: true, RecursionDesired: true, RecursionAvailable: true},
		Questions: []dnsmessage.Question{q},
	}
	switch ip, known := z.addresses.Load(strings.ToLower(q.Name.String())); {
	case !known:
		response.RCode = dnsmessage.RCodeNameError
	case q.Type == dnsmessage.TypeA:
		response.Answers = []dnsmessage.Resource{{
			Header: dnsmessage.ResourceHeader{Name: q.Name, Class: dnsmessage.ClassINET, TTL: 1},
			Body:   &dnsmessage.AResource{A: ip.([4]byte)},
		}}
	}
	return response
}
