package translate

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// mirror returns the address of a Service that gets copies, nil if it must get none. The plugin proxy-mirror
// cannot verify a server as a BackendTLSPolicy asks, and copies carry the clients' credentials.
func (t *translator) mirror(from, to Key, port string) (_ *musterv1.Node, warnings []string) {
	b, f := t.backend(to, port)
	if f != nil || !t.permitted(from, to) {
		return nil, nil
	}
	if t.hasPolicy(b.servicePort) {
		return nil, []string{"the mirror to " + to.String() + " is skipped: mirrors cannot follow its BackendTLSPolicy; use a port without a policy"}
	}
	s := body[corev1.Service](t.get(to))
	if s.Spec.ClusterIP != corev1.ClusterIPNone {
		return &musterv1.Node{Host: cmp.Or(b.external, s.Spec.ClusterIP), Port: b.port}, nil
	}
	at := slices.IndexFunc(s.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == b.name })
	return &musterv1.Node{Host: to.Name + "." + to.Namespace + ".svc", Port: cmp.Or(s.Spec.Ports[at].TargetPort.IntVal, b.port)}, nil
}
