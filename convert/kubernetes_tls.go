package convert

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// kubeCertificate is a certificate with what it is served for.
type kubeCertificate struct {
	// secret and ca name Secrets, as namespace/name.
	secret, ca string
	depth      *int32
	hosts      []string
	from       *value
	// orDefault lets the cluster's default certificate replace a missing one.
	orDefault bool
}

// serve has a certificate served for hosts; with ca, clients must show one of its own.
func (k *kubernetes) serve(c kubeCertificate) { k.certificates = append(k.certificates, &c) }

// authority returns the CA certificates in a Secret or ConfigMap. One with a revocation list has none: revoked
// certificates would be accepted.
func (k *kubernetes) authority(secret string) string {
	namespace, name, _ := strings.Cut(secret, "/")
	m := cmp.Or(k.find("Secret", namespace, name), k.find("ConfigMap", namespace, name))
	if m.firstEntry("ca.crl") != "" {
		return ""
	}
	return m.firstEntry("ca.crt", "cert")
}

// keyPair returns the certificate and key in a Secret, nil if it lacks one.
func (k *kubernetes) keyPair(secret string) *musterv1.Ssl {
	namespace, name, _ := strings.Cut(secret, "/")
	if name == "" {
		return nil
	}
	ssl := &musterv1.Ssl{Cert: k.secret(namespace, name, "tls.crt", "cert"), Key: k.secret(namespace, name, "tls.key", "key")}
	if ssl.Cert == "" || ssl.Key == "" {
		return nil
	}
	return ssl
}

// sslOf returns a certificate without its names, or why there is none.
func (k *kubernetes) sslOf(c *kubeCertificate) (ssl *musterv1.Ssl, missing string) {
	ssl = k.keyPair(c.secret)
	if ssl == nil && c.orDefault && k.live != nil && k.live.DefaultCertificate != nil {
		ssl = &musterv1.Ssl{Cert: k.live.DefaultCertificate.GetCert(), Key: k.live.DefaultCertificate.GetKey()}
	}
	switch {
	case ssl == nil:
		return nil, missingSecret(c.secret)
	case c.ca == "":
		return ssl, ""
	}
	if ssl.Client = (&musterv1.SslClient{Ca: k.authority(c.ca), Depth: c.depth}); ssl.Client.Ca == "" {
		return nil, missingSecret(c.ca)
	}
	return ssl, ""
}

func missingSecret(secret string) string {
	if _, name, _ := strings.Cut(secret, "/"); name != "" {
		return "the Secret " + name + " is not in the files"
	}
	return "no Secret is specified"
}

// writeCertificates gives each host one certificate: one that requires client certificates, else the first
// that is in a Secret. Those of the same Secrets become one ssl.
func (k *kubernetes) writeCertificates() {
	rank := map[*kubeCertificate]int{}
	for _, c := range k.certificates {
		if c.ca == "" {
			rank[c] += 2
		}
		if k.keyPair(c.secret) == nil {
			rank[c]++
		}
	}
	slices.SortStableFunc(k.certificates, func(a, b *kubeCertificate) int { return cmp.Compare(rank[a], rank[b]) })
	type secrets struct {
		secret, ca, file string
		depth            int32
	}
	owners, merged := map[string]*kubeCertificate{}, map[secrets]*kubeCertificate{}
	var served []*kubeCertificate
	for _, c := range k.certificates {
		ssl, missing := k.sslOf(c)
		hosts := slices.DeleteFunc(slices.Clone(c.hosts), func(host string) bool {
			owner := owners[host]
			if owner == nil {
				owners[host] = c
			} else if (c.secret != "" && c.secret != owner.secret) || (c.ca != "" && c.ca != owner.ca) {
				k.left(c.from, host+" is served with the TLS settings at "+owner.from.position(), "")
			}
			return owner != nil
		})
		if len(hosts) == 0 {
			continue
		}
		what := "the certificate for " + strings.Join(hosts, ", ")
		if c.ca != "" {
			what += ", which requires client certificates,"
		}
		if missing != "" {
			k.left(c.from, what+" is skipped: "+missing, "pass the Secret to muster convert too")
			continue
		}
		if c.secret != "" && k.keyPair(c.secret) == nil {
			k.left(c.from, what+" is the default one: "+missingSecret(c.secret), "")
		}
		key := secrets{secret: c.secret, ca: c.ca, depth: ssl.GetClient().GetDepth()}
		if k.live != nil { // each object owns its certificates
			key.file = c.from.file
		}
		if first := merged[key]; first != nil {
			first.hosts = append(first.hosts, hosts...)
			continue
		}
		one := *c // unverified needs all hosts of c
		one.hosts, merged[key], served = hosts, &one, append(served, &one)
	}
	for _, c := range served {
		ssl, _ := k.sslOf(c)
		ssl.Id, ssl.Snis = resource.GeneratedID(strings.Join(c.hosts, ",")), c.hosts
		k.emit(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}, c.from)
	}
}
