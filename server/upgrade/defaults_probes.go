package upgrade

import (
	"maps"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// changedProbes finds the active checks that could pass with the connection of requests, which release 0.7 gave them, and fail with their own.
func changedProbes(r *musterv1.Resource) (omissions []omission) {
	upstreams := upstreamsOf(r)
	for _, path := range slices.Sorted(maps.Keys(upstreams)) {
		u := upstreams[path]
		active, probe, at := u.GetChecks().GetActive(), resource.ProbeOf(u), strings.TrimPrefix(path+".checks.active", ".")
		if active == nil || active.GetType() == "tcp" {
			continue
		}
		if resource.UsesTLS(u) && !probe.TLS {
			omissions = append(omissions, omission{
				path: at + ".type", effect: "will probe its nodes without TLS, on the port of its active check",
				remedy: "Add type: https if that port has TLS. Otherwise accept the change.",
			})
		}
		if strings.HasPrefix(u.GetScheme(), "grpc") && !probe.HTTP2 {
			omissions = append(omissions, omission{
				path: at + ".port", reason: "is not the port of a node", effect: "will probe its nodes with HTTP/1.1 instead of HTTP/2",
				remedy: "If that port speaks only HTTP/2, remove it or use type: tcp. Otherwise accept the change.",
			})
		}
		if probe.TLS && renamesProbes(u) {
			omissions = append(omissions, omission{
				path: at + ".host", reason: "is not the server name that probes have sent", effect: "will send the Host of its probes as their server name",
				remedy: "If the nodes refuse that name in a TLS handshake, change or remove host. Otherwise accept the change.",
			})
		}
	}
	return omissions
}

// renamesProbes reports whether an upstream's probes had a server name, and now get their Host in its place.
func renamesProbes(u *musterv1.Upstream) bool {
	host := u.GetChecks().GetActive().GetHost()
	if !resource.IsDNSName(host) {
		return false
	}
	if sni := u.GetTls().GetSni(); sni != "" {
		return sni != host
	}
	if u.GetScheme() == "tls" && u.GetPassHost() == "rewrite" {
		return u.GetUpstreamHost() != host
	}
	hadNodesName := u.GetScheme() == "tls" || u.GetPassHost() == "node"
	return hadNodesName && resource.HasServerName(u) && slices.ContainsFunc(u.GetNodes(), func(n *musterv1.Node) bool { return n.GetHost() != host })
}
