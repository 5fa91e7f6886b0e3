package convert

import (
	"cmp"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// InCluster reports whether a host stands for pods: the name of a Service, or a private address. Pods have neither a name nor
// a CA to verify.
func InCluster(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.IsPrivate()
	}
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	return (!strings.Contains(host, ".") && host != "localhost") || strings.HasSuffix(host, ".svc") || strings.HasSuffix(host, ".cluster.local")
}

// isPodURL reports whether a URL has TLS and leads to pods.
func isPodURL(address string) bool {
	origin, _, _ := strings.Cut(address, "$")
	u, err := url.Parse(origin)
	return err == nil && isTLS(u.Scheme) && u.Hostname() != "" && InCluster(u.Hostname())
}

// SettleVerification sets tls.verify of an upstream whose requests or probes use TLS, unless its source has chosen. toPods says that all nodes are pods.
// u may be nil.
func SettleVerification(u *musterv1.Upstream, toPods bool) {
	hasTLS := resource.UsesTLS(u) || resource.ProbeOf(u).TLS
	if !hasTLS || (u.GetTls() != nil && u.GetTls().Verify != nil) {
		return
	}
	probes := u.GetChecks().GetActive()
	optedOut := probes != nil && probes.HttpsVerifyCertificate != nil && !probes.GetHttpsVerifyCertificate() && !resource.ProbesOtherPort(u)
	u.Tls = cmp.Or(u.GetTls(), &musterv1.UpstreamTls{})
	u.Tls.Verify = new(!toPods && !optedOut)
}

// settleVerification applies [SettleVerification] to the converted objects. In a cluster the caller does, who knows the nodes.
func (k *kubernetes) settleVerification() {
	outside := func(n *musterv1.Node) bool { return !InCluster(n.GetHost()) }
	for _, r := range k.resources {
		own := []*musterv1.Upstream{r.GetService().GetUpstream(), r.GetRoute().GetUpstream(), r.GetStreamRoute().GetUpstream()}
		for _, u := range append(own, r.GetService().GetUpstreams()...) {
			SettleVerification(u, u.GetServiceName() == "" && !slices.ContainsFunc(u.GetNodes(), outside))
		}
	}
}
