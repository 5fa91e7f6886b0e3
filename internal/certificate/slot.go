package certificate

import (
	"cmp"
	"fmt"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Slot is a place for certificates and their keys in an object: an ssl, or the TLS settings of an upstream. It may be empty.
// The zero value is an empty slot that cannot be set.
type Slot struct {
	// Path is the field of its first certificate.
	Path string

	// upstream tells the slot from the object's others, also in another version of the object.
	upstream string
	ssl      *musterv1.Ssl
	tls      *musterv1.UpstreamTls
}

// Slots returns the slots of an object, which may be nil. They point into it.
func Slots(r *musterv1.Resource) (slots []Slot) {
	if ssl := r.GetSsl(); ssl != nil {
		return []Slot{Of(ssl)}
	}
	add := func(prefix, name string, u *musterv1.Upstream) {
		if u.GetTls() != nil {
			slots = append(slots, Slot{Path: prefix + "tls.client_cert", upstream: name, tls: u.GetTls()})
		}
	}
	add("", "", r.GetUpstream())
	add("upstream.", "", cmp.Or(r.GetService().GetUpstream(), r.GetRoute().GetUpstream(), r.GetStreamRoute().GetUpstream()))
	for i, u := range r.GetService().GetUpstreams() {
		add(fmt.Sprintf("upstreams[%d].", i), "/"+cmp.Or(u.GetId(), u.GetName()), u)
	}
	return slots
}

// Of returns the slot of an ssl, which may be nil.
func Of(ssl *musterv1.Ssl) Slot { return Slot{Path: "cert", ssl: ssl} }

// In returns the same slot in another version of the object, or the zero Slot.
func (s Slot) In(r *musterv1.Resource) Slot {
	for _, other := range Slots(r) {
		if other.upstream == s.upstream {
			return other
		}
	}
	return Slot{}
}

// SslID returns the ssl that an upstream presents instead of a certificate of its own, or "".
func (s Slot) SslID() string { return s.tls.GetClientCertId() }

// Certs returns the certificate chains as the object has them: PEM, or references to secrets.
func (s Slot) Certs() []string {
	return texts(cmp.Or(s.ssl.GetCert(), s.tls.GetClientCert()), s.ssl.GetCerts())
}

// Keys is [Slot.Certs] for the private keys.
func (s Slot) Keys() []string {
	return texts(cmp.Or(s.ssl.GetKey(), s.tls.GetClientKey()), s.ssl.GetKeys())
}

func texts(first string, more []string) []string {
	if first == "" {
		return nil
	}
	return slices.Concat([]string{first}, more)
}

// Issuer returns the ACME issuer from which an ssl gets its certificates, or "".
func (s Slot) Issuer() string { return s.ssl.GetAcme() }

// Set modifies the object, so that it has the certificates and keys of a slot that is not empty, or its issuer. An upstream takes
// only the first certificate.
func (s Slot) Set(from Slot) {
	switch certs, keys := from.Certs(), from.Keys(); {
	case from.Issuer() != "":
		s.ssl.Cert, s.ssl.Certs, s.ssl.Key, s.ssl.Keys, s.ssl.Acme = "", nil, "", nil, from.Issuer()
	case s.ssl != nil:
		s.ssl.Cert, s.ssl.Certs, s.ssl.Key, s.ssl.Keys, s.ssl.Acme = certs[0], certs[1:], keys[0], keys[1:], ""
	default:
		s.tls.ClientCert, s.tls.ClientKey, s.tls.ClientCertId = certs[0], keys[0], ""
	}
}

// Refer modifies an upstream, so that it presents the certificate of an ssl.
func (s Slot) Refer(sslID string) {
	s.tls.ClientCert, s.tls.ClientKey, s.tls.ClientCertId = "", "", sslID
}
