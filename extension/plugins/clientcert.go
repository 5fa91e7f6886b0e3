package plugins

import (
	"context"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/settings"
	"github.com/musterhq/muster/wire"
)

type clientCertAuth struct {
	SubjectRegex    string `json:"subject_regex"`
	PassCertificate bool   `json:"pass_certificate"`

	subject *regexp.Regexp
}

func (p *clientCertAuth) prepare() (err error) {
	p.subject, err = regexp.Compile(p.SubjectRegex)
	return err
}

// Request relies on an earlier filter, which has described the connection in private headers and removed
// the client's copies of the plugin's headers.
func (p *clientCertAuth) Request(_ context.Context, r *extension.Request) *extension.Response {
	cert, err := peerCertificate(r.Header.Get(wire.PeerCertHeader))
	if err != nil {
		return extension.Text(http.StatusForbidden, "a client certificate is required")
	}
	// The handshake for another name may have trusted another CA.
	if !strings.EqualFold(r.Header.Get(wire.SNIHeader), strings.TrimSuffix(r.Var("host"), ".")) {
		return extension.Text(http.StatusMisdirectedRequest, "this host needs a connection of its own, with a client certificate")
	}
	subject := distinguishedName(cert.RawSubject)
	if !p.subject.MatchString(subject) {
		return extension.Text(http.StatusForbidden, "client certificate unauthorized")
	}
	values := []string{"SUCCESS", subject, distinguishedName(cert.RawIssuer), ""}
	if p.PassCertificate {
		values[3] = escapeComponent(string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})))
	}
	for i, name := range settings.ClientCertHeaders() {
		r.Header.Del(name)
		if values[i] != "" {
			r.Header.Set(name, values[i])
		}
	}
	r.Header.Add(wire.AskHeader, wire.PeerCertHeader)
	return nil
}

func peerCertificate(escaped string) (*x509.Certificate, error) {
	text, err := url.PathUnescape(escaped)
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		return nil, errors.New("no certificate")
	}
	return x509.ParseCertificate(block.Bytes)
}

// attributeNames are OpenSSL's short names of the usual attributes. Package pkix lacks some of them.
var attributeNames = map[string]string{
	"2.5.4.3": "CN", "2.5.4.4": "SN", "2.5.4.5": "serialNumber", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST",
	"2.5.4.9": "street", "2.5.4.10": "O", "2.5.4.11": "OU", "2.5.4.12": "title", "2.5.4.13": "description",
	"2.5.4.15": "businessCategory", "2.5.4.17": "postalCode", "2.5.4.42": "GN", "2.5.4.97": "organizationIdentifier",
	"0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC", "1.2.840.113549.1.9.1": "emailAddress",
}

// distinguishedName formats a name as nginx does: by RFC 2253, in printable ASCII.
func distinguishedName(der []byte) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(der, &name); err != nil {
		return ""
	}
	var rdns []string
	for _, rdn := range slices.Backward(name) {
		var attributes []string
		for _, a := range slices.Backward(rdn) {
			attributes = append(attributes, attributeText(a))
		}
		rdns = append(rdns, strings.Join(attributes, "+"))
	}
	return strings.Join(rdns, ",")
}

func attributeText(a pkix.AttributeTypeAndValue) string {
	label, known := attributeNames[a.Type.String()]
	if known {
		a.Type = asn1.ObjectIdentifier{2, 5, 4, 3} // pkix escapes the value of a common name as text
	}
	text := pkix.RDNSequence{{a}}.String()
	if known {
		text = label + strings.TrimPrefix(text, "CN")
	}
	var b strings.Builder
	for _, c := range []byte(text) {
		if c < ' ' || c > '~' {
			fmt.Fprintf(&b, `\%02X`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}
