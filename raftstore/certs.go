package raftstore

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"strings"
	"sync"
	"time"
)

// TLSFiles names the certificate files of the connections between servers.
// They are read again when they change.
type TLSFiles struct {
	// CertFile and KeyFile hold this server's PEM chain and key. The
	// certificate's only URI is `spiffe://<trust domain>/server/<server id>`;
	// it is good for server and for client use.
	CertFile, KeyFile string
	// CAFile holds the PEM bundle that the other servers' certificates must chain to.
	CAFile string
}

func (f TLSFiles) enabled() bool { return f != TLSFiles{} }

func (f TLSFiles) validate() error {
	if f.CertFile == "" || f.KeyFile == "" || f.CAFile == "" {
		return errors.New("raftstore: servers_cert_file, servers_key_file and servers_ca_file must be set together")
	}
	return nil
}

// The protocols on the raft port, negotiated by ALPN.
const (
	protoRaft = "muster-raft/1"
	protoPeer = "muster-peer/1"
)

// certs serves TLS configurations that follow the files.
type certs struct {
	files  TLSFiles
	memory func() (identity, authorities []byte) // see Config.TLSContent
	id     string                                // of this server
	logger *slog.Logger

	mu     sync.Mutex
	now    *loadedCerts
	looked time.Time
}

type loadedCerts struct {
	cert   tls.Certificate
	roots  *x509.CertPool
	domain string
	stamps [3]fileStamp
}

type fileStamp struct {
	size    int64
	mtime   time.Time
	content string // in place of the others, for what is in memory
}

// relook is the shortest time between two checks of the files.
const relook = time.Second

// loadCerts reads the files, which must hold a certificate for this server.
func loadCerts(files TLSFiles, memory func() (identity, authorities []byte), id string, logger *slog.Logger) (*certs, error) {
	c := &certs{files: files, memory: memory, id: id, logger: logger}
	l, err := c.load()
	if err != nil {
		return nil, err
	}
	if err := c.valid(l); err != nil {
		// Not fatal: the files are watched, and may be replaced soon.
		logger.Error("no other server will accept this certificate", "error", err)
	}
	c.now, c.looked = l, time.Now()
	return c, nil
}

func (c *certs) load() (*loadedCerts, error) {
	// The stamps come first: a change during the load is seen as one later.
	l := &loadedCerts{stamps: c.stamps()}
	var err error
	if c.memory != nil {
		l.cert, err = tls.X509KeyPair([]byte(l.stamps[0].content), []byte(l.stamps[1].content))
	} else {
		l.cert, err = tls.LoadX509KeyPair(c.files.CertFile, c.files.KeyFile)
	}
	if err != nil {
		return nil, fmt.Errorf("raftstore: load certificate: %s with %s: %w", c.files.CertFile, c.files.KeyFile, err)
	}
	var id string
	if l.domain, id, err = serverIdentity(l.cert.Leaf); err != nil {
		return nil, fmt.Errorf("raftstore: %s: %w", c.files.CertFile, err)
	}
	if id != c.id {
		return nil, fmt.Errorf("raftstore: the certificate in %s belongs to server %q, but this is server %q", c.files.CertFile, id, c.id)
	}
	pem := []byte(l.stamps[2].content)
	if c.memory == nil {
		if pem, err = os.ReadFile(c.files.CAFile); err != nil {
			return nil, fmt.Errorf("raftstore: load CA: %w", err)
		}
	}
	l.roots = x509.NewCertPool()
	if !l.roots.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("raftstore: %s contains no certificate", c.files.CAFile)
	}
	return l, nil
}

// valid returns an error if the certificate has expired or is not valid yet.
func (c *certs) valid(l *loadedCerts) error {
	now, leaf := time.Now(), l.cert.Leaf
	if now.After(leaf.NotAfter) || now.Before(leaf.NotBefore) {
		return fmt.Errorf("raftstore: the certificate in %s is only valid from %s to %s", c.files.CertFile, leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// CertificateExpiry returns when the raft port's certificate expires; zero without one.
func (s *Store) CertificateExpiry() time.Time {
	if s.wire == nil || s.wire.certs == nil {
		return time.Time{}
	}
	return s.wire.certs.current().cert.Leaf.NotAfter
}

// ReloadCertificate makes the raft port use changed certificate files at once.
func (s *Store) ReloadCertificate() {
	if s.wire == nil || s.wire.certs == nil {
		return
	}
	c := s.wire.certs
	c.mu.Lock()
	defer c.mu.Unlock()
	c.looked = time.Time{}
}

// trusts reports whether the peer of an open connection still chains to a trusted CA. It verifies
// again only after the files have changed. Only the sweep may call it.
func (c *certs) trusts(conn *peerConn) bool {
	l := c.current()
	if conn.checked != l && l.verify(x509.ExtKeyUsageAny)(conn.state) != nil {
		return false
	}
	conn.checked = l
	return true
}

// Certificate returns the raft port's certificate; nil without TLS. Do not modify it.
func (s *Store) Certificate() *x509.Certificate {
	if s.wire == nil || s.wire.certs == nil {
		return nil
	}
	return s.wire.certs.current().cert.Leaf
}

func (c *certs) stamps() (s [3]fileStamp) {
	if c.memory != nil {
		identity, authorities := c.memory()
		return [3]fileStamp{{content: string(identity)}, {content: string(identity)}, {content: string(authorities)}}
	}
	for i, path := range []string{c.files.CertFile, c.files.KeyFile, c.files.CAFile} {
		if info, err := os.Stat(path); err == nil {
			s[i] = fileStamp{size: info.Size(), mtime: info.ModTime()}
		}
	}
	return s
}

// current returns the newest valid files.
func (c *certs) current() *loadedCerts {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.looked) < relook {
		return c.now
	}
	c.looked = time.Now()
	if c.stamps() == c.now.stamps {
		return c.now
	}
	l, err := c.load()
	if err == nil {
		err = c.valid(l)
	}
	if err != nil {
		c.logger.Error("the certificate files changed but cannot be used; keeping the last good ones", "error", err)
		return c.now
	}
	c.logger.Info("certificate files reloaded", "file", c.files.CertFile, "expires", l.cert.Leaf.NotAfter)
	c.now = l
	return l
}

// server is the configuration of one accepted connection.
func (c *certs) server() *tls.Config {
	l := c.current()
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Certificates:           []tls.Certificate{l.cert},
		NextProtos:             []string{protoRaft, protoPeer},
		ClientAuth:             tls.RequireAnyClientCert, // VerifyConnection does the rest
		SessionTicketsDisabled: true,
		VerifyConnection:       l.verify(x509.ExtKeyUsageClientAuth),
	}
}

// client is the configuration of one dialled connection.
func (c *certs) client(proto string) *tls.Config {
	l := c.current()
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{l.cert},
		NextProtos:   []string{proto},
		// Servers are known by their SPIFFE id, not by a host name; the chain
		// and the id are verified below.
		InsecureSkipVerify: true,
		VerifyConnection:   l.verify(x509.ExtKeyUsageServerAuth),
	}
}

// verify checks that the peer is a server of this trust domain.
func (l *loadedCerts) verify(usage x509.ExtKeyUsage) func(tls.ConnectionState) error {
	return func(cs tls.ConnectionState) error {
		if len(cs.PeerCertificates) == 0 {
			return errors.New("the peer has no certificate")
		}
		rest := x509.NewCertPool()
		for _, cert := range cs.PeerCertificates[1:] {
			rest.AddCert(cert)
		}
		leaf := cs.PeerCertificates[0]
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: l.roots, Intermediates: rest, KeyUsages: []x509.ExtKeyUsage{usage}}); err != nil {
			return err
		}
		domain, _, err := serverIdentity(leaf)
		if err != nil {
			return err
		}
		if domain != l.domain {
			return fmt.Errorf("the peer is in trust domain %q, not %q", domain, l.domain)
		}
		if cs.NegotiatedProtocol == "" {
			return errors.New("no ALPN protocol was negotiated")
		}
		return nil
	}
}

// serverIdentity returns the server id of a certificate, whose only URI must be
// `spiffe://<trust domain>/server/<id>`. Certificates of other roles are refused, even of the
// same authority.
func serverIdentity(leaf *x509.Certificate) (domain, id string, err error) {
	if leaf == nil || len(leaf.URIs) != 1 {
		return "", "", errors.New("the certificate must have exactly one URI SAN")
	}
	u := leaf.URIs[0]
	id, found := strings.CutPrefix(u.Path, "/server/")
	plain := url.URL{Scheme: u.Scheme, Host: u.Host, Path: u.Path}
	if u.Scheme != "spiffe" || u.Host == "" || plain.String() != u.String() || !found || id == "" || strings.ContainsFunc(id, notIDRune) {
		return "", "", fmt.Errorf("the certificate's URI %q does not name a server", u)
	}
	return u.Host, id, nil
}
