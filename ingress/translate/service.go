package translate

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

const (
	// The ports of data planes that Gateways get lie above muster's own and below node ports.
	firstPort, portCount = 10000, 20000

	// controllerNote marks the Services of a controller; digestNote says what it last wrote.
	controllerNote, digestNote = "muster/controller", "muster/digest"
)

// localServices returns the Services in the namespace of the data planes.
func (t *translator) localServices() (local []*Object) {
	t.reads[Key{Kind: "Service", Namespace: t.options.Service.Namespace}] = true
	for key, o := range t.cluster[Key{Kind: "Service"}] {
		if key.Namespace == t.options.Service.Namespace {
			local = append(local, o)
		}
	}
	return local
}

// gatewayServices returns the Services that controllers with this name made for Gateways, by name, and reserves their ports.
func (t *translator) gatewayServices() map[string]*Object {
	made := map[string]*Object{}
	for _, o := range t.localServices() {
		if o.Annotations[controllerNote] == t.options.Controller {
			made[o.Name] = o
			for _, p := range body[corev1.Service](o).Spec.Ports {
				t.ports[p.TargetPort.IntVal] = true
			}
		}
	}
	return made
}

// owns reports whether this installation made a Gateway's Service, whose owner is that of the data planes.
func (t *translator) owns(service *Object) bool {
	return !slices.ContainsFunc(service.OwnerReferences, func(owner metav1.OwnerReference) bool {
		return owner.Kind == "Service" && owner.Name != t.options.Service.Name
	})
}

// hasNeighbour reports whether a Gateway is that of another installation in this one's namespace. That takes over the
// Gateway's Service, which has the same name for both, so the address is not lost.
func (t *translator) hasNeighbour(g *Object) bool {
	class := t.gatewayClassOf(g)
	if !t.isRivalClass(class) {
		return false
	}
	rival := cmp.Or(t.installationOf(class), t.olderRival())
	return slices.ContainsFunc(t.localServices(), func(s *Object) bool { return s.Key() != t.options.Service && rival.is(t.installationOf(s)) })
}

func (t *translator) serviceName(g *gateway) string {
	return fmt.Sprintf("gateway-%.38s-%s", strings.ReplaceAll(g.Name, ".", "-"), digest(16, t.options.Controller, g.Key()))
}

// expose plans the Service of a Gateway, and returns the port of the data planes for each of its
// ports. The Service remembers them. Invalid listeners keep theirs, so that a mistake does not cost
// the address.
func (t *translator) expose(g *gateway, name string, existing *Object) map[int32]int32 {
	had, targets := map[int32]int32{}, map[int32]int32{}
	old := body[corev1.Service](existing)
	if old != nil {
		for _, p := range old.Spec.Ports {
			had[p.Port] = p.TargetPort.IntVal
		}
	}
	for _, l := range g.listeners {
		if routeKinds[l.Protocol] == nil || targets[l.Port] != 0 {
			continue
		}
		if targets[l.Port] = had[l.Port]; had[l.Port] < firstPort {
			targets[l.Port] = t.freePort(l.id)
		}
	}
	model := body[corev1.Service](t.get(t.options.Service))
	if model == nil || len(targets) == 0 || g.refused != nil {
		return targets
	}
	s := t.serviceLike(model, g, name)
	t.followModel(g, s, model, old)
	for _, port := range slices.Sorted(maps.Keys(targets)) {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: fmt.Sprint("port-", port), Protocol: "TCP", Port: port, TargetPort: intstr.FromInt32(targets[port])})
	}
	s.Annotations[digestNote] = digest(16, s.String())
	if old == nil || old.Annotations[digestNote] != s.Annotations[digestNote] || !maps.Equal(had, targets) {
		t.Services[g.Key()] = s
	}
	return targets
}

// freePort starts from a hash, so that a port is the same until a Service has it, and rarely one
// that a deleted Gateway had. It returns 0 if all are taken.
func (t *translator) freePort(listener string) int32 {
	start := int32(crc32.ChecksumIEEE([]byte(listener)) % portCount)
	for i := range int32(portCount) {
		if port := firstPort + (start+i)%portCount; !t.ports[port] {
			t.ports[port] = true
			return port
		}
	}
	return 0
}

// serviceLike returns a Service without ports for the same pods as the model, which owns it.
func (t *translator) serviceLike(model *corev1.Service, g *gateway, name string) *corev1.Service {
	s := &corev1.Service{
		TypeMeta: model.TypeMeta,
		ObjectMeta: metav1.ObjectMeta{
			Namespace: model.Namespace, Name: name, Labels: map[string]string{}, Annotations: map[string]string{},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: model.Name, UID: model.UID}},
		},
		Spec: corev1.ServiceSpec{
			Type: model.Spec.Type, Selector: model.Spec.Selector, IPFamilyPolicy: model.Spec.IPFamilyPolicy, ExternalTrafficPolicy: model.Spec.ExternalTrafficPolicy,
			LoadBalancerClass: model.Spec.LoadBalancerClass, LoadBalancerSourceRanges: model.Spec.LoadBalancerSourceRanges,
		},
	}
	if given := g.spec.Infrastructure; given != nil {
		for name, value := range given.Labels {
			s.Labels[string(name)] = string(value)
		}
		for name, value := range given.Annotations {
			s.Annotations[string(name)] = string(value)
		}
	}
	if len(g.Name) <= 63 {
		s.Labels[gatewayv1.GatewayNameLabelKey] = g.Name
	}
	s.Annotations[controllerNote] = t.options.Controller
	return s
}

// addressesOf returns those of a Service's load balancer, or without one those in the cluster.
func addressesOf(o *Object) []Address {
	s := body[corev1.Service](o)
	switch {
	case s == nil || s.Spec.ClusterIP == corev1.ClusterIPNone:
		return nil
	case s.Spec.Type == corev1.ServiceTypeLoadBalancer:
		return o.Status.LoadBalancer.Ingress
	}
	var out []Address
	for _, ip := range s.Spec.ClusterIPs {
		out = append(out, Address{IP: ip})
	}
	return out
}
