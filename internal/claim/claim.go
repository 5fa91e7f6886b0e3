package claim

import (
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Prefix begins the reference to the secret of a claim.
const Prefix = "$acme://"

// Claim is a DNS name, in lower case, for which an issuer is asked for a certificate.
type Claim struct{ Issuer, Name string }

// Of returns the claims of an ssl, which may be nil or disabled, in the order of its snis.
func Of(ssl *musterv1.Ssl) (claims []Claim) {
	if ssl.GetAcme() != "" {
		for _, name := range ssl.GetSnis() {
			claims = append(claims, Claim{ssl.GetAcme(), strings.ToLower(name)})
		}
	}
	return claims
}

// Ref returns the reference under which a group keeps the claim's [Secret].
func (c Claim) Ref() string { return Prefix + c.Issuer + "/" + c.Name }

// Parse is the inverse of [Claim.Ref]. It returns false for other references.
func Parse(ref string) (Claim, bool) {
	rest, found := strings.CutPrefix(ref, Prefix)
	issuer, name, _ := strings.Cut(rest, "/")
	return Claim{issuer, name}, found
}

// Source says where the certificate of a claim comes from.
type Source string

// The sources. Until its own certificate arrives, a name has one of the last two.
const (
	Issued     Source = "issued"
	Inherited  Source = "inherited" // served for the name before the claim; it may cover other names too
	SelfSigned Source = "self-signed"
)

// Secret is what a group has for a claim.
type Secret struct {
	Source Source
	// Thumbprint identifies the issuer's account in responses to HTTP-01 challenges. It is empty if data planes respond to none.
	Thumbprint string
	// Cert and Key are in PEM.
	Cert, Key string
}

// separator is in no field. Unlike JSON, the format lets decoded fields share the memory of the stored text.
const separator = "\x00"

// Encode returns the text that a group stores. It is part of the data format.
func (s Secret) Encode() string {
	return strings.Join([]string{string(s.Source), s.Thumbprint, strings.ReplaceAll(s.Cert, separator, ""), strings.ReplaceAll(s.Key, separator, "")}, separator)
}

// Secret decodes the claim's secret from a group's secrets. It returns the zero value if there is none.
func (c Claim) Secret(lookUp func(ref string) (string, bool)) Secret {
	text, _ := lookUp(c.Ref())
	if fields := strings.Split(text, separator); len(fields) == 4 {
		return Secret{Source(fields[0]), fields[1], fields[2], fields[3]}
	}
	return Secret{}
}

// Fill gives an ssl with acme one certificate for each of its snis, in the same order: first cert, then certs. It moves the names
// with inherited certificates to the end, because data planes serve the first certificate that covers a name.
func Fill(ssl *musterv1.Ssl, lookUp func(ref string) (string, bool)) {
	type pair struct {
		name string
		Secret
	}
	var own, inherited []pair
	for i, c := range Of(ssl) {
		if p := (pair{ssl.GetSnis()[i], c.Secret(lookUp)}); p.Source == Inherited {
			inherited = append(inherited, p)
		} else {
			own = append(own, p)
		}
	}
	for i, p := range slices.Concat(own, inherited) {
		ssl.Snis[i] = p.name
		if i == 0 {
			ssl.Cert, ssl.Key, ssl.Certs, ssl.Keys = p.Cert, p.Key, nil, nil
		} else {
			ssl.Certs, ssl.Keys = append(ssl.Certs, p.Cert), append(ssl.Keys, p.Key)
		}
	}
}

// The reason in a name's status ends with one of these texts while the result of an order is outstanding, whatever the name's state.
const (
	OrderDue     = "the order has yet to begin"
	OrderRunning = "the order is under way"
)
