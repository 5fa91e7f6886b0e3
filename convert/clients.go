package convert

import (
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// NeedsClientCertificate reports whether a route must be closed while the clients of a server name cannot
// be verified: it names a host of that name or, with wider, takes such hosts among others.
func NeedsClientCertificate(r *musterv1.Route, sni string, wider bool) bool {
	// The certificate may be missing because its authority still waits for the challenge.
	if !slices.ContainsFunc(r.GetUris(), func(uri string) bool { return !strings.HasPrefix(uri, "/.well-known/acme-challenge/") }) {
		return false
	}
	return wider && len(r.Hosts) == 0 || slices.ContainsFunc(r.Hosts, func(host string) bool { return covers(sni, host) || wider && covers(host, sni) })
}

// covers reports whether a name, which may be a wildcard, matches all that another does.
func covers(name, other string) bool {
	name, other = strings.ToLower(name), strings.ToLower(other)
	return name == other || strings.HasPrefix(name, "*.") && strings.HasSuffix(other, name[1:])
}

// unverified returns the server names that demand certificates of clients and lack a Secret for it.
func (k *kubernetes) unverified() []string {
	var verified []string
	names := slices.Clone(k.unserved)
	for _, c := range k.certificates {
		if c.ca != "" && k.missing(*c) != "" {
			names = append(names, c.hosts...)
		} else if c.ca != "" {
			verified = append(verified, c.hosts...)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(verified, name) })
}

// closeUnverified closes the routes of those names: plain HTTP, or another certificate, would let
// everybody in.
func (k *kubernetes) closeUnverified() {
	for _, sni := range k.unverified() {
		for _, s := range k.services {
			for _, r := range s.routes {
				if s.Plugins["mocking"] != nil || !NeedsClientCertificate(r.Route, sni, true) {
					continue
				}
				if r.Plugins == nil {
					r.Plugins = plugins{}
				}
				k.close(r.Plugins, resource.WhereRoute, "mTLS", "the certificates for "+sni+" are not in the files", r.from)
			}
		}
	}
}
