package resource

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxClaims bounds the names of an ssl with acme. Data planes load all of its certificates again when one is renewed.
const maxClaims = 100

var issuerName = regexp.MustCompile(`^[a-zA-Z0-9_-]{1,64}$`)

// acme checks an ssl as a user writes it, without the certificates that the servers add.
func (c *checker) acme(ssl *musterv1.Ssl) {
	if !issuerName.MatchString(ssl.GetAcme()) {
		c.add("acme", CodeInvalid, quote(ssl.GetAcme())+" is not the name of an issuer", "for the manager acme/le in the servers' secrets file, write le")
	}
	switch n := len(ssl.GetSnis()); {
	case ssl.GetCert() != "" || ssl.GetKey() != "" || len(ssl.GetCerts())+len(ssl.GetKeys()) > 0:
		c.add("acme", CodeConflict, "an ssl has either acme or its own certificates", "remove cert and key; a valid certificate that is served now stays until the new one arrives")
	case ssl.GetType() == "client":
		c.add("acme", CodeConflict, "an ssl of type client cannot have acme", "set cert and key")
	case n == 0 && ssl.GetType() == "listener":
		c.add("snis", CodeRequired, "acme needs the names for which to obtain certificates", "for example api.example.com")
	case n > maxClaims:
		c.add("snis", CodeInvalid, fmt.Sprintf("there are %d names; with acme at most %d are allowed", n, maxClaims), "divide them among several ssls")
	}
	for i, name := range ssl.GetSnis() {
		_, err := netip.ParseAddr(strings.Trim(name, "[]"))
		if err == nil || strings.HasSuffix(name, ".") || !strings.Contains(strings.TrimPrefix(name, "*."), ".") {
			c.add(joinPath("snis", indexSegment(i)), CodeInvalid, "acme obtains certificates only for DNS names, not for "+quote(name), "write a full name without a final dot, such as api.example.com")
		}
	}
}
