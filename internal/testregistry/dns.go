package testregistry

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// Zone has the records of names below test: an address, "PRIORITY WEIGHT PORT TARGET", or a fault. The faults servfail,
// truncated and silent concern all queries, or with a prefix such as "SRV " those of one type. With refused, a query
// without records is refused, as by a dnsmasq that has no other server to ask.
type Zone map[string][]string

// respond returns nil for no response. Like Consul, it cuts a response over UDP without marking it.
func (z Zone) respond(query []byte, udp bool) []byte {
	var m dnsmessage.Message
	if m.Unpack(query) != nil {
		return nil
	}
	q := m.Questions[0]
	m.Response, m.Authoritative, m.Additionals = true, true, nil
	records, exists := z[strings.TrimSuffix(q.Name.String(), ".test.")]
	if !exists {
		m.RCode = dnsmessage.RCodeNameError
	}
	for _, record := range records {
		switch strings.TrimPrefix(record, strings.TrimPrefix(q.Type.String(), "Type")+" ") {
		case "silent":
			return nil
		case "servfail":
			m.RCode = dnsmessage.RCodeServerFailure
		case "truncated":
			m.Truncated = true
		}
		if body := recordBody(record, q.Type); body != nil && (!udp || len(m.Answers) < 3) {
			m.Answers = append(m.Answers, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: body})
		}
	}
	if len(m.Answers) == 0 && slices.Contains(records, "refused") {
		m.RCode = dnsmessage.RCodeRefused
	}
	response, _ := m.Pack()
	return response
}

// recordBody returns nil unless the record has the type.
func recordBody(record string, recordType dnsmessage.Type) dnsmessage.ResourceBody {
	var srv dnsmessage.SRVResource
	var target string
	addr, _ := netip.ParseAddr(record)
	switch n, _ := fmt.Sscanf(record, "%d %d %d %s", &srv.Priority, &srv.Weight, &srv.Port, &target); {
	case n == 4 && recordType == dnsmessage.TypeSRV:
		srv.Target = dnsmessage.MustNewName(target)
		return &srv
	case addr.Is4() && recordType == dnsmessage.TypeA:
		return &dnsmessage.AResource{A: addr.As4()}
	case addr.Is6() && recordType == dnsmessage.TypeAAAA:
		return &dnsmessage.AAAAResource{AAAA: addr.As16()}
	}
	return nil
}

// DNS is a name server on loopback. A test may replace its zone, and close either socket.
type DNS struct {
	Zone atomic.Pointer[Zone]
	// TCP and UDP have the same address.
	TCP net.Listener
	UDP net.PacketConn
}

// StartDNS serves a zone until the test ends.
func StartDNS(tb testing.TB, z Zone) *DNS {
	tb.Helper()
	s := &DNS{}
	s.Zone.Store(&z)
	for s.UDP == nil {
		var err error
		if s.TCP, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			tb.Fatal(err)
		}
		if s.UDP, err = net.ListenPacket("udp", s.TCP.Addr().String()); err != nil {
			_ = s.TCP.Close()
		}
	}
	var running sync.WaitGroup
	tb.Cleanup(func() {
		_, _ = s.TCP.Close(), s.UDP.Close()
		running.Wait()
	})
	running.Go(s.serveUDP)
	running.Go(func() {
		for {
			conn, err := s.TCP.Accept()
			if err != nil {
				return
			}
			running.Go(func() { s.serveTCP(conn) })
		}
	})
	return s
}

func (s *DNS) serveUDP() {
	for query := make([]byte, 512); ; {
		n, from, err := s.UDP.ReadFrom(query)
		if err != nil {
			return
		}
		if response := s.Zone.Load().respond(query[:n], true); response != nil {
			_, _ = s.UDP.WriteTo(response, from)
		}
	}
}

// serveTCP responds to one query, or else waits until the client gives up.
func (s *DNS) serveTCP(conn net.Conn) {
	defer conn.Close()
	var size uint16
	_ = binary.Read(conn, binary.BigEndian, &size)
	query, _ := io.ReadAll(io.LimitReader(conn, int64(size)))
	if response := s.Zone.Load().respond(query, false); response != nil {
		_, _ = conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
	} else {
		_, _ = io.Copy(io.Discard, conn)
	}
}
