package translate

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
)

// foreignKinds returns the policies of other controllers that may restrict access. They are not applied, so they close their targets.
func foreignKinds() []Kind {
	const envoy = "gateway.envoyproxy.io"
	alpha, policy := []string{"v1alpha1"}, of[foreignPolicy]
	return []Kind{
		{"L4RoutePolicy", apisixGroup, "l4routepolicies", alpha, policy, false},
		{"SecurityPolicy", envoy, "securitypolicies", alpha, policy, false},
		{"ClientTrafficPolicy", envoy, "clienttrafficpolicies", alpha, policy, false},
		{"EnvoyExtensionPolicy", envoy, "envoyextensionpolicies", alpha, policy, false},
		{"TrafficPolicy", "gateway.kgateway.dev", "trafficpolicies", alpha, policy, false},
		{"AuthPolicy", "kuadrant.io", "authpolicies", []string{"v1"}, policy, false},
		{"AuthorizationPolicy", "security.istio.io", "authorizationpolicies", []string{"v1", "v1beta1"}, policy, false},
	}
}

func isForeign(kind string) bool {
	return slices.ContainsFunc(foreignKinds(), func(k Kind) bool { return k.Name == kind })
}

// foreignPolicy has the fields by which such a policy names its targets.
type foreignPolicy struct {
	Spec struct {
		TargetRef       reference
		TargetRefs      []reference
		TargetSelectors []targetSelector
	}
}

type targetSelector struct {
	metav1.LabelSelector
	Kind       string
	Namespaces struct{ From string }
}

func (t *translator) readForeignPolicies() {
	for _, kind := range foreignKinds() {
		t.foreign = append(t.foreign, t.all(kind.Name)...)
	}
}

// foreignGuard names a policy of another controller for a route, or for the ListenerSet or Gateway of its listener. It is empty if there is none.
func (t *translator) foreignGuard(route *Object, l *listener) string {
	for _, policy := range t.foreign {
		if t.isTarget(route, policy) || t.isTarget(l.parent.Object, policy) || t.isTarget(l.gateway.Object, policy) {
			return policy.Key().String() + " is not supported, and may restrict access"
		}
	}
	return ""
}

// isTarget reports whether a policy applies to an object or a section of it. Another namespace needs a ReferenceGrant: otherwise it could
// close the routes of all others.
func (t *translator) isTarget(o, policy *Object) bool {
	spec, own := &body[foreignPolicy](policy).Spec, o.Namespace == policy.Namespace
	names := func(ref reference) bool { return own && ref.Kind == o.Kind && ref.Name == o.Name }
	return names(spec.TargetRef) || slices.ContainsFunc(spec.TargetRefs, names) || slices.ContainsFunc(spec.TargetSelectors, func(s targetSelector) bool {
		leaves := s.Namespaces.From != "" && s.Namespaces.From != "Same"
		if s.Kind != o.Kind || (!own && (!leaves || !t.admitsPolicy(o.Namespace, policy))) {
			return false
		}
		selector, err := metav1.LabelSelectorAsSelector(&s.LabelSelector)
		return err != nil || selector.Matches(labels.Set(o.Labels))
	})
}

// admitsPolicy reports whether a namespace has a ReferenceGrant for the kind and namespace of a policy.
func (t *translator) admitsPolicy(namespace string, policy *Object) bool {
	return slices.ContainsFunc(t.grants[namespace], func(g *gatewayv1.ReferenceGrant) bool {
		return slices.ContainsFunc(g.Spec.From, func(f gatewayv1.ReferenceGrantFrom) bool {
			return string(f.Kind) == policy.Kind && string(f.Namespace) == policy.Namespace
		})
	})
}
