package outbound

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
)

// Trust says which certificates a plugin accepts from a service. The compiler always writes Verify.
type Trust struct {
	Verify bool `json:"ssl_verify"`
	// CA has certificates in PEM. If it is empty, the system's CAs apply.
	CA string `json:"ssl_ca"`
}

// Config returns a new configuration for connections to the service. With a CA that cannot be read, it accepts no certificate.
func (t Trust) Config() *tls.Config {
	config := &tls.Config{InsecureSkipVerify: !t.Verify} //nolint:gosec // only for an explicit false
	if t.CA != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(t.CA))
	}
	return config
}

// ForMember returns the configuration for one member of a cluster. Members announce addresses that their certificates often lack,
// so the certificate may also be valid for one of the seeds. The address and the seeds are host:port. config may be nil.
func ForMember(config *tls.Config, address string, seeds []string) *tls.Config {
	if config == nil || config.InsecureSkipVerify {
		return config
	}
	member := config.Clone()
	member.InsecureSkipVerify = true // VerifyConnection checks the certificate
	member.VerifyConnection = func(state tls.ConnectionState) error {
		leaf := state.PeerCertificates[0]
		options := x509.VerifyOptions{Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
		for _, cert := range state.PeerCertificates[1:] {
			options.Intermediates.AddCert(cert)
		}
		if _, err := leaf.Verify(options); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		if slices.ContainsFunc(seeds, func(seed string) bool { return verifyHost(leaf, seed) == nil }) {
			return nil
		}
		return verifyHost(leaf, address)
	}
	return member
}

func verifyHost(cert *x509.Certificate, address string) error {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	return cert.VerifyHostname(host)
}
