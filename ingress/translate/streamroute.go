package translate

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"
	"k8s.io/utils/ptr"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// streamRoute gives a TLSRoute or TCPRoute the server names that no older one has.
func (t *translator) streamRoute(o *Object, l *listener, hosts []string) *fault {
	var backends []backend
	for _, r := range body[route](o).Spec.Rules {
		for _, ref := range r.BackendRefs {
			if b, f := t.backendRef(o.Key(), ref); f == nil {
				b.weight = ptr.Deref(ref.Weight, 1)
				backends = append(backends, b)
			}
		}
	}
	upstream, problem := t.streamUpstream(l, backends)
	var lost *fault
	if guard := cmp.Or(unappliedGuard(o), t.foreignGuard(o, l), o.unknownAt("", -1), problem); guard != "" {
		backends, lost = nil, faultf(Invalid, "%s", guard)
	}
	for _, host := range hosts {
		if older, taken := l.taken[host]; taken {
			lost = faultf("Conflicted", "%s is older and matches the same connections", older)
			continue
		}
		l.taken[host] = o.Key()
		r := &musterv1.StreamRoute{Id: id(o.Key(), string(l.Name), l.id, host), Name: o.Key().String(), ListenerId: l.id, Sni: host, Upstream: proto.CloneOf(upstream)}
		if l.passthrough() {
			r.TlsPassthrough = new(true)
		}
		t.put(o.Key(), &musterv1.Resource{Kind: &musterv1.Resource_StreamRoute{StreamRoute: r}}, backends...)
	}
	return lost
}

// streamUpstream returns the upstream of a stream route, without nodes. Where the listener terminates TLS, the
// backends' BackendTLSPolicy applies. If that is impossible, problem says why, and the route must get no nodes.
func (t *translator) streamUpstream(l *listener, backends []backend) (_ *musterv1.Upstream, problem string) {
	plain := &musterv1.Upstream{Scheme: "tcp"}
	if l.Protocol != "TLS" || l.passthrough() {
		return plain, ""
	}
	var policies []*policy
	for _, b := range backends {
		if b.weight != 0 {
			policies = append(policies, t.policyFor(b.servicePort, l.gateway))
		}
	}
	policies = slices.Compact(policies)
	switch {
	case len(policies) > 1:
		return plain, "the backends share one upstream, but not one BackendTLSPolicy: name all of their Services in the targetRefs of one policy"
	case len(policies) == 0 || policies[0] == nil:
		return plain, ""
	case policies[0].refused != nil:
		return plain, policies[0].report.Object.Key().String() + " is not valid: " + policies[0].refused.message
	}
	return &musterv1.Upstream{Scheme: "tls", Tls: policies[0].tlsFor(l.gateway)}, ""
}
