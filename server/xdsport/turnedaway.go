package xdsport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/xds"
)

// turnedAway records a refused client. It passes the certificate on only if that proves the
// client's id and group.
func (p *Port) turnedAway(s *xds.Stream, err error) {
	if s.Relay && status.Code(err) == codes.NotFound {
		return // a relay may ask for a deleted group before its list of groups says so
	}
	who := *s
	if failed, ok := errors.AsType[*tls.CertificateVerificationError](err); ok && len(failed.UnverifiedCertificates) > 0 {
		err = p.explainHandshake(&who, failed.UnverifiedCertificates, err)
	} else if who.Certificate != nil {
		group, id, relay := p.identities().Holder(who.Certificate)
		if relay || id != who.Node || (group != who.Group && group != p.cfg.Groups.Name(who.Group)) {
			who.Certificate = nil
		}
		who.Relay = false // an agent has its data plane's certificate
	}
	p.cfg.Fleet.TurnedAway(p.cfg.Logger)(&who, err)
}

// explainHandshake returns why a certificate chain was refused, and what to do. If only its dates
// are wrong, it sets the holder in who.
func (p *Port) explainHandshake(who *xds.Stream, chain []*x509.Certificate, err error) error {
	leaf := chain[0]
	group, id, relay := p.identities().Holder(leaf)
	if id == "" {
		return err
	}
	name := "data-plane/" + id
	if relay {
		name = "relay/" + id
	}
	expired := time.Now().After(leaf.NotAfter)
	opts := x509.VerifyOptions{
		Roots: p.cfg.TLS.Current().ClientCAs, Intermediates: x509.NewCertPool(), CurrentTime: leaf.NotBefore,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	if expired {
		opts.CurrentTime = leaf.NotAfter
	}
	if _, invalid := leaf.Verify(opts); invalid != nil || (!expired && !time.Now().Before(leaf.NotBefore)) {
		return fmt.Errorf("the TLS handshake failed, with a certificate that claims to be %s: %w", name, errors.Unwrap(err))
	}
	who.Group, who.Node, who.Relay, who.Certificate = group, id, relay, leaf
	switch {
	case !expired:
		return fmt.Errorf("its certificate is not valid before %s; check the clocks", leaf.NotBefore.Format(time.RFC3339))
	case p.cfg.Join == nil:
		return fmt.Errorf("its certificate expired on %s; install a new one", leaf.NotAfter.Format(time.RFC3339))
	case group != "" && !strings.Contains(group, "/"):
		name += " -g " + group
	}
	return fmt.Errorf("its certificate expired on %s; run `muster certificate readmit %s`, or give it a valid join token", leaf.NotAfter.Format(time.RFC3339), name)
}
