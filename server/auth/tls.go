package auth

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// TLSFiles names the certificate files of a listener. Empty means plaintext.
type TLSFiles struct {
	// CertFile and KeyFile hold the server's PEM chain and key.
	CertFile, KeyFile string
	// ClientCAFile holds the PEM bundle that client certificates must chain to. If it is
	// set, clients need a certificate.
	ClientCAFile string
}

// Enabled reports whether any file is named.
func (f TLSFiles) Enabled() bool { return f != TLSFiles{} }

// TLS provides a [tls.Config] that follows its files: new connections get new certificates.
// Its methods may be called concurrently.
type TLS struct {
	files  TLSFiles
	memory *func() (identity, authorities []byte) // if set, it replaces the files; a pointer keeps TLS comparable
	logger *slog.Logger
	loaded atomic.Pointer[loadedTLS]
}

type loadedTLS struct {
	config *tls.Config
	stamps [3]fileStamp
}

type fileStamp struct {
	size  int64
	mtime time.Time
	sum   [sha256.Size]byte // of content in memory
}

// LoadTLS reads the files. It fails if they are not a working configuration.
func LoadTLS(files TLSFiles, logger *slog.Logger) (*TLS, error) {
	if files.CertFile == "" || files.KeyFile == "" {
		return nil, errors.New("load TLS: both a certificate file and a key file are needed")
	}
	return (&TLS{files: files, logger: logger}).start()
}

// TLSInMemory is like [LoadTLS], but takes the content of the files from a function, and their names only for
// messages. identity has the chain and the key.
func TLSInMemory(files TLSFiles, content func() (identity, authorities []byte), logger *slog.Logger) (*TLS, error) {
	return (&TLS{files: files, memory: &content, logger: logger}).start()
}

func (t *TLS) start() (*TLS, error) {
	l, err := t.load()
	if err != nil {
		return nil, err
	}
	if err := l.valid(time.Now()); err != nil {
		// No error: a new certificate may replace the file any moment.
		t.logger.Error("clients will refuse this certificate", "file", t.files.CertFile, "error", err)
	}
	t.loaded.Store(l)
	return t, nil
}

// Config returns a server configuration with TLS 1.3 only. protos are offered by ALPN.
func (t *TLS) Config(protos ...string) *tls.Config { return t.config(false, protos) }

// Open is like Config, but client certificates are optional.
func (t *TLS) Open(protos ...string) *tls.Config { return t.config(true, protos) }

func (t *TLS) config(open bool, protos []string) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: protos,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			c := t.Current()
			c.NextProtos = protos
			if open && c.ClientAuth == tls.RequireAndVerifyClientCert {
				c.ClientAuth = tls.VerifyClientCertIfGiven
			}
			return c, nil
		},
	}
}

// Current returns the configuration in use.
func (t *TLS) Current() *tls.Config { return t.loaded.Load().config.Clone() }

// Expires returns when the certificate in use expires; zero for a nil TLS.
func (t *TLS) Expires() time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.loaded.Load().leaf().NotAfter
}

// Certificate returns the certificate in use; nil for a nil TLS. Do not modify it.
func (t *TLS) Certificate() *x509.Certificate {
	if t == nil {
		return nil
	}
	return t.loaded.Load().leaf()
}

// Run reloads changed files, every interval until ctx ends. Files that do not load, and a
// certificate that is expired or another server's, are logged, and the last good ones stay
// in use.
func (t *TLS) Run(ctx context.Context, interval time.Duration) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
			t.Reload()
		}
	}
}

// Reload reads the files if any of them changed. It reports whether new ones are in use.
func (t *TLS) Reload() bool {
	if t.stamps() == t.loaded.Load().stamps {
		return false
	}
	l, err := t.load()
	if err == nil {
		err = l.canReplace(t.loaded.Load(), time.Now())
	}
	if err != nil {
		t.logger.Error("TLS files changed but cannot be used, keeping the last good ones", "certificate", t.files.CertFile, "error", err)
		return false
	}
	t.loaded.Store(l)
	t.logger.Info("TLS files reloaded", "certificate", t.files.CertFile, "expires", t.Expires())
	return true
}

func (l *loadedTLS) leaf() *x509.Certificate { return l.config.Certificates[0].Leaf }

// valid returns an error if the certificate is expired or not valid yet.
func (l *loadedTLS) valid(now time.Time) error {
	switch leaf := l.leaf(); {
	case now.After(leaf.NotAfter):
		return fmt.Errorf("the certificate expired on %s", leaf.NotAfter.Format(time.RFC3339))
	case now.Before(leaf.NotBefore):
		return fmt.Errorf("the certificate is not valid before %s", leaf.NotBefore.Format(time.RFC3339))
	}
	return nil
}

// canReplace returns an error if the certificate is not valid or belongs to another server
// than the one in use.
func (l *loadedTLS) canReplace(inUse *loadedTLS, now time.Time) error {
	if is, was := holderOf(l.leaf()), holderOf(inUse.leaf()); is != "" && was != "" && is != was {
		return fmt.Errorf("the certificate belongs to %s, the one in use to %s", is, was)
	}
	return l.valid(now)
}

// holderOf returns the server or relay that a certificate names, such as `server/a`; empty when
// it names none, as one of a public authority. The groups of a relay may change.
func holderOf(leaf *x509.Certificate) string {
	for _, uri := range leaf.URIs {
		role, rest, _ := strings.Cut(strings.TrimPrefix(uri.Path, "/"), "/")
		id, _, _ := strings.Cut(rest, "/")
		if uri.Scheme == "spiffe" && (role == "server" || role == "relay") && id != "" {
			return role + "/" + id
		}
	}
	return ""
}

func (t *TLS) load() (*loadedTLS, error) {
	// Stamps first: the next reload then sees a change during this one.
	l := &loadedTLS{stamps: t.stamps()}
	cert, authorities, err := t.read()
	if err != nil {
		return nil, fmt.Errorf("load TLS: %w", err)
	}
	l.config = &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{cert}}
	if t.files.ClientCAFile != "" {
		pool := x509.NewCertPool()
		if !pool.AppendCertsFromPEM(authorities) {
			return nil, fmt.Errorf("load TLS: %s contains no certificate", t.files.ClientCAFile)
		}
		l.config.ClientCAs = pool
		l.config.ClientAuth = tls.RequireAndVerifyClientCert
	}
	return l, nil
}

func (t *TLS) read() (cert tls.Certificate, authorities []byte, err error) {
	if t.memory != nil {
		identity, authorities := (*t.memory)()
		cert, err = tls.X509KeyPair(identity, identity)
		return cert, authorities, err
	}
	if cert, err = tls.LoadX509KeyPair(t.files.CertFile, t.files.KeyFile); err != nil {
		return cert, nil, fmt.Errorf("%s with %s: %w", t.files.CertFile, t.files.KeyFile, err)
	}
	if t.files.ClientCAFile != "" {
		authorities, err = os.ReadFile(t.files.ClientCAFile)
	}
	return cert, authorities, err
}

func (t *TLS) stamps() (s [3]fileStamp) {
	if t.memory != nil {
		identity, authorities := (*t.memory)()
		return [3]fileStamp{{sum: sha256.Sum256(identity)}, {sum: sha256.Sum256(authorities)}}
	}
	for i, path := range []string{t.files.CertFile, t.files.KeyFile, t.files.ClientCAFile} {
		if path != "" {
			s[i] = stampOf(path)
		}
	}
	return s
}

// stampOf returns what changes when a file is rewritten.
func stampOf(path string) fileStamp {
	info, err := os.Stat(path)
	if err != nil {
		return fileStamp{}
	}
	return fileStamp{size: info.Size(), mtime: info.ModTime()}
}
