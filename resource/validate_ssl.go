package resource

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/certificate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxPEM bounds a certificate chain or key, in bytes, as adc does.
const maxPEM = 64 << 10

func (c *checker) ssl(ssl *musterv1.Ssl) {
	c.id("id", ssl.GetId())
	c.text("desc", ssl.GetDesc())
	c.labels(ssl.GetLabels())
	c.oneOf("type", ssl.GetType(), "server", "client", "listener")
	client := ssl.GetType() == "client"
	if !client && ssl.GetType() != "listener" && len(ssl.GetSnis()) == 0 {
		c.add("snis", CodeRequired, "a server certificate needs the server names (SNIs) that it is served for", "for example api.example.com or *.example.com")
	}
	c.snis(ssl)
	pair := func(certPath, cert, keyPath, key string) {
		if chain := c.pair(certPath, cert, keyPath, key); chain != nil && !client {
			c.served(certPath, chain[0])
		}
	}
	if ssl.GetAcme() != "" {
		c.acme(ssl)
	} else {
		pair("cert", ssl.GetCert(), "key", ssl.GetKey())
	}
	if len(ssl.GetCerts()) != len(ssl.GetKeys()) {
		c.add("keys", CodeInvalid, fmt.Sprintf("there are %d additional certificates and %d additional keys", len(ssl.GetCerts()), len(ssl.GetKeys())), "give each certificate its key, in the same order")
	} else {
		for i, cert := range ssl.GetCerts() {
			pair(joinPath("certs", indexSegment(i)), cert, joinPath("keys", indexSegment(i)), ssl.GetKeys()[i])
		}
	}
	if refused, _ := c.problems.Warnings(); len(refused) == 0 { // the names and certificates are well-formed
		if message := certificate.CoverageWarning(ssl); message != "" {
			c.warn("snis", message, certificate.CoverageHint)
		}
	}
	if ssl.GetClient() != nil {
		c.sslClient(ssl.GetClient(), client)
	}
	c.status("status", ssl.Status)
	for i, protocol := range ssl.GetSslProtocols() {
		path := joinPath("ssl_protocols", indexSegment(i))
		switch protocol {
		case "TLSv1", "TLSv1.0", "TLSv1.1":
			c.add(path, CodeUnsupported, protocol+" is not supported: it is not secure", "use TLSv1.2 and TLSv1.3")
		case "":
			c.add(path, CodeInvalid, "the protocol is empty", "one of TLSv1.2, TLSv1.3")
		default:
			c.oneOf(path, protocol, "TLSv1.2", "TLSv1.3")
		}
	}
	c.duplicates("ssl_protocols", ssl.GetSslProtocols())
}

// snis checks the server names. "*" makes a certificate the default one.
func (c *checker) snis(ssl *musterv1.Ssl) {
	folded := make([]string, len(ssl.GetSnis()))
	for i, name := range ssl.GetSnis() {
		switch path := joinPath("snis", indexSegment(i)); {
		case name != "*":
			c.host(path, name, true)
		case ssl.GetType() == "client" || ssl.GetType() == "listener":
			c.add(path, CodeConflict, "only an ssl of type server can be the default certificate", "remove \"*\"; an ssl of type listener without snis is its listener's default")
		case ssl.GetClient() != nil:
			c.add(path, CodeConflict, "the default certificate cannot require client certificates", "put client in an ssl that lists its names")
		}
		folded[i] = foldHost(name)
	}
	c.duplicates("snis", folded)
}

// sslClient checks the demand for client certificates.
func (c *checker) sslClient(client *musterv1.SslClient, isClient bool) {
	if isClient {
		c.add("client", CodeConflict, "an ssl of type client cannot require client certificates", "remove the field, or use type server")
		return
	}
	if client.GetCa() == "" {
		c.add("client.ca", CodeRequired, "client certificates are verified against a CA", "set client.ca to the CA's certificate in PEM")
	} else if _, err := c.certificates("client.ca", client.GetCa()); err != nil {
		c.add("client.ca", CodeInvalid, err.reason, err.hint)
	}
	if client.Depth != nil {
		c.within("client.depth", float64(client.GetDepth()), 0, 100)
	}
	c.unsupported("client.skip_mtls_uri_regex", len(client.GetSkipMtlsUriRegex()) > 0,
		"skip_mtls_uri_regex is not supported: the client certificate is requested before the URI is known", "serve these URIs under a separate host name")
}

// pemFault says what is wrong with a PEM text, without its content.
type pemFault struct{ reason, hint string }

var (
	subjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}
	tlsFeature     = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 24}
)

// served refuses certificates with which Envoy serves nobody. One such keeps it from
// taking the names of all others.
func (c *checker) served(path string, cert *x509.Certificate) {
	has := func(id asn1.ObjectIdentifier) bool {
		return slices.ContainsFunc(cert.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(id) })
	}
	if cert.Subject.CommonName == "" && !has(subjectAltName) {
		c.add(path, CodeUnsupported, "the certificate has neither a common name nor subject alternative names, and data planes refuse it", "issue it with the names that it is served for")
	}
	if has(tlsFeature) {
		c.add(path, CodeUnsupported, "the certificate requires OCSP stapling (must-staple), which data planes do not support", "reissue it without must-staple")
	}
}

// pair checks a certificate chain and its key. It returns the chain, nil if that cannot
// be read.
func (c *checker) pair(certPath, cert, keyPath, key string) []*x509.Certificate {
	if IsSecretRef(cert) || IsSecretRef(key) {
		return nil // the server checks what they stand for
	}
	var chain []*x509.Certificate
	var private crypto.Signer
	if cert == "" {
		c.add(certPath, CodeRequired, "the certificate is missing", "set it to a certificate in PEM")
	} else if parsed, fault := c.certificates(certPath, cert); fault != nil {
		c.add(certPath, CodeInvalid, fault.reason, fault.hint)
	} else {
		chain = parsed
	}
	if key == "" {
		c.add(keyPath, CodeRequired, "the private key is missing", "set it to the certificate's key in PEM")
	} else if IsReference(key) {
		c.add(keyPath, CodeUnsupported, "variables are not expanded here", "the flag --env replaces ${NAME} with an environment variable")
	} else if parsed, fault := privateKey(key); fault != nil {
		c.add(keyPath, CodeInvalid, fault.reason, fault.hint)
	} else {
		private = parsed
	}
	if chain == nil || private == nil {
		return chain
	}
	public, ok := chain[0].PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if !ok || !public.Equal(private.Public()) {
		c.add(keyPath, CodeConflict, "the private key does not match the certificate", "the first certificate of the chain must be the one for this key")
	}
	return chain
}

// certificates parses a chain, and reports those that are not valid now.
func (c *checker) certificates(path, text string) ([]*x509.Certificate, *pemFault) {
	switch {
	case len(text) > maxPEM:
		return nil, &pemFault{fmt.Sprintf("the string has %d bytes; at most %d are allowed", len(text), maxPEM), ""}
	case IsReference(text):
		return nil, &pemFault{"variables are not expanded here", "the flag --env replaces ${NAME} with an environment variable"}
	}
	if !c.validator.Stored && strings.Contains(text, byteOrderMark+pemBegin) {
		return nil, markedPEM()
	}
	var chain []*x509.Certificate
	rest := []byte(text)
	for {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			break
		}
		if strings.HasSuffix(block.Type, "PRIVATE KEY") {
			return nil, &pemFault{"the value contains a private key as well as certificates", "put the key in its own field"}
		}
		if block.Type != "CERTIFICATE" {
			return nil, &pemFault{fmt.Sprintf("the value contains a PEM block of type %s", quote(block.Type)), "only blocks of type CERTIFICATE belong here"}
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, &pemFault{fmt.Sprintf("certificate %d of the chain cannot be parsed", len(chain)+1), ""}
		}
		if cert.SerialNumber.Sign() < 0 { // released gateways and servers cannot parse it
			return nil, &pemFault{fmt.Sprintf("certificate %d of the chain has a negative serial number", len(chain)+1), "have it issued again"}
		}
		chain = append(chain, cert)
	}
	if len(chain) == 0 {
		return nil, &pemFault{"this is not a PEM certificate", "paste the file's content, starting at -----BEGIN CERTIFICATE-----; file names are not supported"}
	}
	if strings.TrimSpace(string(rest)) != "" && strings.Contains(string(rest), "-----BEGIN") {
		return nil, &pemFault{fmt.Sprintf("the data after certificate %d is not valid PEM", len(chain)), "look for a truncated or modified line"}
	}
	if !c.validator.Stored && skipsBlocks(text) {
		return nil, &pemFault{fmt.Sprintf("only %d of the %d blocks are valid PEM", len(chain), strings.Count(text, pemBegin)), "look for a truncated or modified line"}
	}
	for i, cert := range chain {
		c.validNow(path, i, cert)
	}
	return chain, nil
}

func markedPEM() *pemFault {
	return &pemFault{"a byte order mark hides a PEM block", "save the file as UTF-8 without BOM"}
}

// authorities checks a field with the CA certificates that a TLS client trusts. It may be empty.
func (c *checker) authorities(path, text string) {
	if text == "" {
		return
	}
	if _, fault := c.certificates(path, text); fault != nil {
		c.add(path, CodeInvalid, fault.reason, fault.hint)
	}
}

// CheckAuthorities returns what is wrong with a plugin's field that has CA certificates in PEM. It may be empty.
func CheckAuthorities(path, text string) Problems {
	c := &checker{}
	if !IsSecretRef(text) {
		c.authorities(path, text)
	}
	return c.problems
}

// startTolerance is how far in the future a certificate may begin: clocks differ.
const startTolerance = 24 * time.Hour

func (c *checker) validNow(path string, i int, cert *x509.Certificate) {
	now := c.validator.Now
	if now.IsZero() {
		return
	}
	which := "the certificate"
	if i > 0 {
		which = fmt.Sprintf("certificate %d of the chain", i+1)
	}
	switch {
	case now.After(cert.NotAfter):
		c.add(path, CodeInvalid, which+" "+certificate.ExpiredAt(cert), "renew it")
		c.problems[len(c.problems)-1].Warning = true
	case now.Add(startTolerance).Before(cert.NotBefore):
		c.add(path, CodeInvalid, fmt.Sprintf("%s is not valid before %s", which, cert.NotBefore.UTC().Format(time.RFC3339)), "")
	}
}

// privateKey parses a key, and refuses those that data planes refuse.
func privateKey(text string) (crypto.Signer, *pemFault) {
	if len(text) > maxPEM {
		return nil, &pemFault{fmt.Sprintf("the string has %d bytes; at most %d are allowed", len(text), maxPEM), ""}
	}
	var block *pem.Block
	for rest := []byte(text); ; {
		block, rest = pem.Decode(rest)
		if block == nil && strings.Contains(text, byteOrderMark+pemBegin) {
			return nil, markedPEM()
		}
		if block == nil {
			return nil, &pemFault{"this is not a PEM private key", "paste the file's content, starting at -----BEGIN PRIVATE KEY-----; file names are not supported"}
		}
		// OpenSSL writes the curve's parameters before a key.
		if block.Type != "EC PARAMETERS" {
			break
		}
	}
	switch {
	case block.Type == "CERTIFICATE":
		return nil, &pemFault{"this is a certificate, not a private key", "the two may have been swapped"}
	case block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != "":
		return nil, &pemFault{"the private key is encrypted", "decrypt it, for example with `openssl pkey`"}
	}
	key, err := parsePrivateKey(block.Bytes)
	if err != nil {
		return nil, &pemFault{"the private key cannot be parsed", "PKCS #8, PKCS #1 and SEC 1 keys are supported"}
	}
	switch key := key.(type) {
	case *rsa.PrivateKey:
		if key.N.BitLen() < 2048 {
			return nil, &pemFault{fmt.Sprintf("the RSA key has %d bits", key.N.BitLen()), "data planes need at least 2048"}
		}
		return key, nil
	case *ecdsa.PrivateKey:
		if key.Curve == elliptic.P224() {
			return nil, &pemFault{"the curve P-224 is not supported", "use P-256, P-384 or P-521"}
		}
		return key, nil
	}
	return nil, &pemFault{"keys of this type are not supported by data planes", "use RSA or ECDSA"}
}

func parsePrivateKey(der []byte) (any, error) {
	if key, err := x509.ParsePKCS8PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	return nil, errors.New("resource: unknown private key")
}

var variable = regexp.MustCompile(`^\$\{\{?\s*\w+\s*\}?\}$`)

// IsReference reports whether a text is not a value but says where one is, as in files of
// APISIX and adc.
func IsReference(text string) bool {
	return strings.HasPrefix(text, "$secret://") || strings.HasPrefix(text, "$env://") || strings.HasPrefix(text, "$ENV://") || variable.MatchString(text)
}
