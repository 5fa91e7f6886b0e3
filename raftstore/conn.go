package raftstore

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/deadpeer"
)

// handshakeTimeout bounds everything before the first message of a connection.
const handshakeTimeout = 5 * time.Second

// dialTimeout bounds a dial.
const dialTimeout = 3 * time.Second

// deadPeerLimit is how long another server's machine may be silent. A deadline for a whole exchange would also end
// connections that are merely slow.
const deadPeerLimit = 4 * time.Second

// The limits of the port: all connections, and those in their handshake.
const (
	maxConns      = 1024
	maxHandshakes = 64
)

// peerConn is a connection to or from another server.
type peerConn struct {
	net.Conn
	proto string
	// id is the server that the peer's certificate names; empty in plaintext.
	id string
	// cluster is the ID that the peer of an accepted connection has offered; empty if there is none.
	cluster string
	// cert is the peer's certificate; nil in plaintext.
	cert *x509.Certificate
	// state is the result of the handshake, and checked the files that it was last verified against.
	state   tls.ConnectionState
	checked *loadedCerts

	forget func(*peerConn)
	ended  func() // called once it is closed; may be nil
	once   sync.Once
}

// Close closes the connection; only the first call counts.
func (c *peerConn) Close() error {
	var err error
	c.once.Do(func() {
		c.forget(c)
		err = c.Conn.Close()
		if c.ended != nil {
			c.ended()
		}
	})
	return err
}

// connSet holds the open connections, so that they can be closed.
type connSet struct {
	mu     sync.Mutex
	all    map[*peerConn]struct{}
	closed bool
}

// add tracks a connection; false when the set is full or closed.
func (s *connSet) add(c *peerConn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || len(s.all) >= maxConns {
		return false
	}
	if s.all == nil {
		s.all = map[*peerConn]struct{}{}
	}
	c.forget = s.remove
	s.all[c] = struct{}{}
	return true
}

func (s *connSet) remove(c *peerConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, c)
}

// closeWhere closes the connections that match.
func (s *connSet) closeWhere(match func(*peerConn) bool) {
	s.mu.Lock()
	var matching []*peerConn
	for c := range s.all {
		if match(c) {
			matching = append(matching, c)
		}
	}
	s.mu.Unlock()
	for _, c := range matching {
		_ = c.Close()
	}
}

// closeAll closes all connections and refuses new ones.
func (s *connSet) closeAll() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.closeWhere(func(*peerConn) bool { return true })
}

// greet completes the handshake of an accepted connection and returns it with its protocol
// and the peer's identity.
func (w *wire) greet(ctx context.Context, raw net.Conn) (*peerConn, error) {
	_ = raw.SetDeadline(time.Now().Add(handshakeTimeout))
	c := &peerConn{Conn: raw}
	if w.certs == nil {
		// In plaintext the client names the protocol in its first bytes.
		preface := make([]byte, len(protoRaft))
		if _, err := io.ReadFull(raw, preface); err != nil {
			return nil, err
		}
		c.proto = string(preface)
	} else {
		t := tls.Server(raw, c.checkingCluster(w.certs.server(), w.clusterID()))
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		c.Conn = t
		c.adopt(t.ConnectionState())
		if err := cmp.Or(c.otherCluster(), w.revoked(c)); err != nil {
			return nil, err
		}
	}
	if c.proto != protoRaft && c.proto != protoPeer {
		return nil, fmt.Errorf("unknown protocol %q", c.proto)
	}
	return c, raw.SetDeadline(time.Time{})
}

func (c *peerConn) adopt(cs tls.ConnectionState) {
	leaf := cs.PeerCertificates[0]
	_, c.id, _ = serverIdentity(leaf) // verified during the handshake
	c.cert, c.state = leaf, cs
	c.proto = cs.NegotiatedProtocol
}

// dial connects to a server of the cluster. wantID is the id that it must have, if known.
func (w *wire) dial(ctx context.Context, addr, proto, wantID string) (*peerConn, error) {
	timeout := dialTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline))
	}
	raw, err := w.dialRaw(addr, max(timeout, time.Millisecond))
	if err != nil {
		return nil, err
	}
	deadpeer.Watch(raw, deadPeerLimit)
	if proto == protoRaft {
		raw = &slowConn{Conn: raw, answered: func(within time.Duration) bool {
			return time.Since(w.followers.confirmedAt(raft.ServerAddress(addr))) < within
		}}
	}
	c, err := w.introduce(ctx, raw, proto, wantID)
	if errors.Is(err, errOtherCluster) {
		w.refusals.Warn(w.logger, "refused the server at an address", "address", addr, "error", err)
	}
	if err != nil {
		_ = raw.Close()
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	if !w.conns.add(c) {
		_ = raw.Close()
		return nil, errors.New("too many connections")
	}
	return c, nil
}

func (w *wire) introduce(ctx context.Context, raw net.Conn, proto, wantID string) (*peerConn, error) {
	_ = raw.SetDeadline(time.Now().Add(handshakeTimeout))
	c := &peerConn{Conn: raw, proto: proto}
	if w.certs == nil {
		if _, err := io.WriteString(raw, proto); err != nil {
			return nil, err
		}
	} else {
		t := tls.Client(raw, offeringCluster(w.certs.client(proto), w.clusterID()))
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, err
		}
		c.Conn = t
		c.adopt(t.ConnectionState())
		if err := cmp.Or(c.otherCluster(), w.revoked(c)); err != nil {
			return nil, err
		}
		if wantID != "" && c.id != wantID {
			return nil, fmt.Errorf("the remote server is %q, not %q", c.id, wantID)
		}
	}
	return c, raw.SetDeadline(time.Time{})
}

// revoked returns an error if the certificate of a connection with TLS is revoked.
func (w *wire) revoked(c *peerConn) error {
	if w.checkRevoked == nil {
		return nil
	}
	return w.checkRevoked(c.cert)
}
