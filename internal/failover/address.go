package failover

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"strings"
)

// Address is one admin address.
type Address struct {
	HostPort string
	TLS      bool
}

// Addresses are those of one cluster. All or none of them use TLS.
type Addresses []Address

// ParseAddresses reads a comma-separated list of URLs or host:port. Without a scheme, loopback is
// plaintext, as `muster dev` serves it, and everything else TLS.
func ParseAddresses(list string) (Addresses, error) {
	var all Addresses
	for s := range strings.SplitSeq(list, ",") {
		if s = strings.TrimSpace(s); s == "" {
			continue
		}
		a, err := parseAddress(s)
		if err != nil {
			return nil, err
		}
		if len(all) > 0 && all[0].TLS != a.TLS {
			return nil, fmt.Errorf("addresses %q mix plaintext and TLS", list)
		}
		all = append(all, a)
	}
	if len(all) == 0 {
		return nil, errors.New("no admin address")
	}
	return all, nil
}

func parseAddress(s string) (Address, error) {
	a := Address{HostPort: s}
	scheme, _, isURL := strings.Cut(s, "://")
	if isURL {
		u, err := url.Parse(s)
		if err != nil || u.Host == "" {
			return a, fmt.Errorf("address %q is not a URL", s)
		}
		switch scheme {
		case "http", "grpc":
		case "https", "grpcs":
			a.TLS = true
		default:
			return a, fmt.Errorf("address %q: the scheme must be http or https", s)
		}
		if strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil {
			return a, fmt.Errorf("address %q must be only a scheme, a host and a port", s)
		}
		a.HostPort = u.Host
	}
	host, port, err := net.SplitHostPort(a.HostPort)
	if err != nil {
		host, port = strings.Trim(a.HostPort, "[]"), "7443"
		a.HostPort = net.JoinHostPort(host, port)
	}
	if host == "" || port == "" {
		return a, fmt.Errorf("address %q has no host", s)
	}
	if !isURL {
		a.TLS = !Loopback(host)
	}
	return a, nil
}

// Loopback reports whether a host is localhost or a loopback address.
func Loopback(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}

// Exposed returns the first address to which credentials would cross the network in plaintext, or "".
func (all Addresses) Exposed() string {
	for _, a := range all {
		if host, _, _ := net.SplitHostPort(a.HostPort); !a.TLS && !Loopback(host) {
			return a.HostPort
		}
	}
	return ""
}

// URLs returns the addresses with their scheme.
func (all Addresses) URLs() []string {
	urls := make([]string, len(all))
	for i, a := range all {
		urls[i] = "http://" + a.HostPort
		if a.TLS {
			urls[i] = "https://" + a.HostPort
		}
	}
	return urls
}

func (all Addresses) String() string {
	names := make([]string, len(all))
	for i, a := range all {
		names[i] = a.HostPort
	}
	return strings.Join(names, ", ")
}
