package resource

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/internal/discovery"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Probe says how an active check connects to a node. The zero value is plain TCP, with HTTP/1.1 unless the check has the type tcp.
type Probe struct{ TLS, HTTP2 bool }

// ProbeOf returns how an upstream's active check connects. The check's type decides, as in APISIX. But the port of requests
// speaks only their protocol, so an HTTP probe keeps their TLS and HTTP/2 there.
func ProbeOf(u *musterv1.Upstream) Probe {
	active := u.GetChecks().GetActive()
	switch {
	case active == nil || active.GetType() == "tcp":
		return Probe{}
	case ProbesOtherPort(u):
		return Probe{TLS: active.GetType() == "https"}
	}
	return Probe{TLS: UsesTLS(u) || active.GetType() == "https", HTTP2: u.GetScheme() == "grpc" || u.GetScheme() == "grpcs"}
}

// ProbesOtherPort reports whether an upstream's active check has a port on which no node is known to take requests.
func ProbesOtherPort(u *musterv1.Upstream) bool {
	port := u.GetChecks().GetActive().GetPort()
	if port == 0 || (u.GetDiscoveryType() == discovery.DNS && strings.HasSuffix(u.GetServiceName(), ":"+strconv.Itoa(int(port)))) {
		return false
	}
	return !slices.ContainsFunc(u.GetNodes(), func(n *musterv1.Node) bool { return cmp.Or(n.GetPort(), defaultPort(u)) == port })
}

// defaultPort returns the port of an upstream's nodes that have none.
func defaultPort(u *musterv1.Upstream) int32 {
	if UsesTLS(u) {
		return 443
	}
	return 80
}

// ProbeVerifies reports whether probes with TLS verify the certificates of an upstream's nodes.
func ProbeVerifies(u *musterv1.Upstream) bool {
	return Verifies(u.GetTls()) && (probesRequestsTLS(u) || !probeOptsOut(u))
}

// probesRequestsTLS reports whether probes meet the certificates that requests meet.
func probesRequestsTLS(u *musterv1.Upstream) bool { return UsesTLS(u) && !ProbesOtherPort(u) }

func probeOptsOut(u *musterv1.Upstream) bool {
	active := u.GetChecks().GetActive()
	return active != nil && active.HttpsVerifyCertificate != nil && !active.GetHttpsVerifyCertificate()
}
