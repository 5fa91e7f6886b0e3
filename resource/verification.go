package resource

import (
	"net/netip"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// UsesTLS reports whether an upstream's scheme has TLS.
func UsesTLS(u *musterv1.Upstream) bool {
	return u.GetScheme() == "https" || u.GetScheme() == "grpcs" || u.GetScheme() == "tls"
}

// Verifies reports whether the certificates of an upstream's nodes are verified. tls may be nil.
func Verifies(tls *musterv1.UpstreamTls) bool {
	return tls == nil || tls.Verify == nil || tls.GetVerify()
}

// HasServerName reports whether an upstream has a DNS name for its nodes outside its field tls.
func HasServerName(u *musterv1.Upstream) bool {
	return u.GetPassHost() == "rewrite" || slices.ContainsFunc(u.GetNodes(), func(n *musterv1.Node) bool { return IsDNSName(n.GetHost()) })
}

// IsDNSName reports whether a host is a name, and no IP address.
func IsDNSName(host string) bool {
	_, notIP := netip.ParseAddr(strings.Trim(host, "[]"))
	return host != "" && notIP != nil
}

// verification checks that an upstream says what its nodes must prove to requests and probes with TLS.
func (c *checker) verification(path string, u *musterv1.Upstream) {
	tls, active, probeHasTLS := u.GetTls(), u.GetChecks().GetActive(), ProbeOf(u).TLS
	hasNodes := len(u.GetNodes()) > 0 || u.GetServiceName() != ""
	named := HasServerName(u) || tls.GetSni() != "" || len(tls.GetSubjectAltNames()) > 0
	chosen := tls != nil && tls.Verify != nil
	const unknown = "the nodes are IP addresses, so the name in their certificates is unknown"
	switch {
	case !hasNodes || named || chosen:
	case UsesTLS(u):
		c.add(joinPath(path, "tls"), CodeRequired, unknown, "set tls.sni to that name, or tls.verify to false to accept any certificate")
	case probeHasTLS && ProbeVerifies(u) && !IsDNSName(active.GetHost()):
		c.add(joinPath(path, "checks.active.host"), CodeRequired, unknown, "set it to that name, or https_verify_certificate to false to accept any certificate")
	}

	if UsesTLS(u) && u.GetServiceName() != "" && active.GetType() == "" && ProbesOtherPort(u) {
		c.add(joinPath(path, "checks.active.type"), CodeRequired, "only the registry knows whether this is the nodes' port, which has TLS",
			"set it to https, or to http for a port without TLS; to probe each node's own port, remove port")
	}

	at := joinPath(path, "checks.active.https_verify_certificate")
	switch {
	case !probeHasTLS:
	case probeOptsOut(u) && ProbeVerifies(u):
		c.add(at, CodeUnsupported, "on the port of requests, probes verify certificates as requests do, according to tls.verify", "remove it, or set tls.verify to false too")
	case !Verifies(tls) && active.GetHttpsVerifyCertificate(): // APISIX's tools write this default out
		c.warn(at, "has no effect: with tls.verify false, probes accept any certificate too", "remove it, or tls.verify")
	}
}
