package convert

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
)

// tlsSecrets returns the Secrets of the tls entries by host; "" is for an entry without hosts.
func (i ingress) tlsSecrets() map[string]string {
	secrets := map[string]string{}
	for _, tls := range slices.Backward(i.get("spec", "tls").items()) {
		hosts := tls.get("hosts").texts()
		if len(hosts) == 0 {
			hosts = []string{""}
		}
		for _, host := range hosts {
			secrets[strings.ToLower(host)] = i.secretOf(tls)
		}
	}
	return secrets
}

// secretFor returns the Secret of the tls entry that covers a host, and whether there is such an entry.
func secretFor(secrets map[string]string, host string) (secret string, found bool) {
	_, parent, _ := strings.Cut(host, ".")
	for _, name := range []string{host, "*." + parent, ""} {
		if secret, found = secrets[name]; found {
			break
		}
	}
	return secret, found
}

func (i ingress) secretOf(tls *value) string {
	if name := tls.get("secretName").text(); name != "" {
		return i.namespace + "/" + name
	}
	return ""
}

// clientAuth reads the auth-tls annotations.
func (i ingress) clientAuth() ClientAuth {
	ca := i.note("auth-tls-secret")
	if ca == nil {
		return ClientAuth{}
	}
	verify := i.note("auth-tls-verify-client")
	c := ClientAuth{
		CA: i.qualified(ca.text()), Depth: int32(i.note("auth-tls-verify-depth").number(0)),
		Subject: i.note("auth-tls-match-cn").text(), PassCertificate: i.flag(false, "auth-tls-pass-certificate-to-upstream"),
	}
	// A subject cannot match without a certificate.
	c.Optional = c.Subject == "" && slices.Contains([]string{"off", "optional", "optional_no_ca"}, verify.text())
	return c
}

// ingressTLS has an Ingress's certificates served. Client certificates are required on the hosts of its
// rules, whichever hosts it lists under tls.
func (k *kubernetes) ingressTLS(i ingress) {
	client, claims := i.clientAuth(), i.claims()
	if verify := i.note("auth-tls-verify-client"); client.Optional && verify.text() != "off" {
		k.left(verify, "is skipped: optional client certificates are not requested, and backends get ssl-client-verify: NONE", "")
	} else if verify != nil && client.CA == "" {
		verify.read = verify.text() == "off" // otherwise review closes the routes
	}
	if pass := i.note("auth-tls-pass-certificate-to-upstream"); pass != nil && client.CA == "" {
		pass.read = pass.text() == "false"
	}
	var ruled []string
	covered := map[string][]string{} // by Secret
	for _, rule := range i.get("spec", "rules").items() {
		if host := hostOf(rule); host != "" {
			ruled = append(ruled, host)
			if claims[host].TLS {
				covered[claims[host].Secret] = append(covered[claims[host].Secret], host)
			}
		}
	}
	for _, tls := range i.get("spec", "tls").items() {
		c := kubeCertificate{from: tls, secret: i.secretOf(tls), orDefault: true}
		listed := tls.get("hosts").texts()
		for _, host := range listed {
			c.hosts = append(c.hosts, strings.ToLower(host))
		}
		for _, host := range covered[c.secret] {
			if len(listed) == 0 {
				c.hosts = append(c.hosts, host)
			}
			c.hosts = append(c.hosts, k.namesOf(host)[1:]...)
		}
		k.reportUnlisted(c, ruled, claims)
		if len(listed)+len(ruled) == 0 {
			k.left(tls, "is skipped: it specifies no hosts", "add the certificate to `ssls`")
		} else if i.private {
			k.left(tls, "is skipped: the routes of its class are closed", "")
		} else if !client.required() {
			k.serve(c)
		}
	}
	for _, host := range ruled {
		h := k.host(host)
		if !client.required() || i.private || h.Client.CA != client.CA {
			continue
		}
		c := kubeCertificate{from: i.note("auth-tls-secret"), secret: h.Secret, ca: client.CA, hosts: k.namesOf(host), orDefault: true}
		if own := claims[host].Secret; own != "" && !strings.HasPrefix(c.secret, i.namespace+"/") {
			c.secret = own
		}
		if h.Client.Depth > 0 {
			c.depth = proto.Int32(h.Client.Depth)
		}
		k.serve(c)
	}
}

// reportUnlisted reports the hosts that have no tls entry, and that ingress-nginx serves with a certificate
// of their Ingress because it is valid for them.
func (k *kubernetes) reportUnlisted(c kubeCertificate, hosts []string, claims map[string]Host) {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return claims[host].TLS || k.host(host).TLS })
	if len(hosts) == 0 {
		return
	}
	block, _ := pem.Decode([]byte(k.keyPair(c.secret).GetCert()))
	if block == nil {
		return
	}
	certificate, err := x509.ParseCertificate(block.Bytes)
	for _, host := range hosts {
		if err == nil && certificate.VerifyHostname(host) == nil {
			k.left(c.from, "does not list "+host+", which ingress-nginx serves with this certificate and redirects to HTTPS", "add it to the hosts")
		}
	}
}

// verifyClient applies the client authentication of its host to a route. headers are the route's request
// headers: a client's own ssl-client-* headers never reach the backend.
func (k *kubernetes) verifyClient(i ingress, r *kubeRoute, host string, c ClientAuth, headers map[string]string) {
	own, from := i.clientAuth(), r.from
	if own.CA != "" {
		from = i.note("auth-tls-secret")
	}
	refuse := func(reason string) {
		k.close(r.GetPlugins(), resource.WhereRoute, "auth-tls-secret", reason, from)
		withoutCertificate(headers, "")
	}
	config := map[string]any{}
	if c.Subject != "" {
		config["subject_regex"] = c.Subject
	}
	if c.PassCertificate {
		config["pass_certificate"] = true
	}
	switch {
	case c.CA == "" && own.CA == "":
		return
	case host == "" && (c.required() || own.required()):
		refuse("client certificates can be required only for a rule with a host")
	case own.required() && (own.CA != c.CA || (own.Subject != "" && own.Subject != c.Subject)):
		refuse("another Ingress determines the client certificates of " + host)
	case own.required() && k.authority(own.CA) == "":
		refuse("the Secret " + own.CA + " is not in the files, has no ca.crt, or has a revocation list")
	case !c.required():
		withoutCertificate(headers, "NONE")
	default:
		k.add(r.GetPlugins(), resource.WhereRoute, "client-cert-auth", config, from)
	}
}

// withoutCertificate removes the request headers that describe a client certificate, and sets ssl-client-verify.
func withoutCertificate(headers map[string]string, verify string) {
	headers["ssl-client-verify"] = verify
	for _, name := range []string{"ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"} {
		headers[name] = ""
	}
}
