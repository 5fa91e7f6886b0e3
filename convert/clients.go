package convert

import (
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/closed"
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
func (k *kubernetes) unverified() (names []string) {
	verified := map[string]bool{}
	for _, c := range k.certificates {
		if c.ca == "" {
			continue
		}
		if _, missing := k.sslOf(c); missing != "" {
			names = append(names, c.hosts...)
			continue
		}
		for _, host := range c.hosts {
			verified[host] = true
		}
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return verified[name] })
}

// closeUnverified closes the routes of those names: plain HTTP, or another certificate, would let
// everybody in.
func (k *kubernetes) closeUnverified() {
	// named finds a server name by itself, below by each wildcard that covers it.
	named, below := map[string]string{}, map[string]string{}
	unverified := k.unverified()
	for stream, rule := range k.streams {
		if at := slices.IndexFunc(unverified, func(sni string) bool { return covers(sni, stream.Sni) || covers(stream.Sni, sni) }); at >= 0 {
			k.close(nil, resource.WhereStreamRoute, "mTLS", "the certificates for "+unverified[at]+" are not in the files", rule)
			stream.Upstream.Nodes = nil
		}
	}
	for _, sni := range unverified {
		named[strings.ToLower(sni)], below[""] = sni, sni
		for _, wildcard := range wildcardsOver(sni) {
			below[wildcard] = sni
		}
	}
	for _, s := range k.services {
		for _, r := range s.routes {
			candidates := []string{below[""]}
			for _, host := range r.Hosts {
				candidates = append(candidates, named[strings.ToLower(host)], below[strings.ToLower(host)])
				for _, wildcard := range wildcardsOver(host) {
					candidates = append(candidates, named[wildcard])
				}
			}
			at := slices.IndexFunc(candidates, func(sni string) bool { return sni != "" && NeedsClientCertificate(r.Route, sni, true) })
			if at >= 0 && !closed.Is(s.GetPlugins()) && !closed.Is(r.GetPlugins()) {
				k.close(r.Plugins, resource.WhereRoute, "mTLS", "the certificates for "+candidates[at]+" are not in the files", r.from)
			}
		}
	}
}

// wildcardsOver returns the wildcards that cover a name.
func wildcardsOver(name string) (wildcards []string) {
	for _, rest, found := strings.Cut(strings.ToLower(name), "."); found; _, rest, found = strings.Cut(rest, ".") {
		wildcards = append(wildcards, "*."+rest)
	}
	return wildcards
}
