package translate

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// APISIX's policies apply to objects of their own namespace, and package convert applies them.
const backendPolicy, routePolicy = "BackendTrafficPolicy", "HTTPRoutePolicy"

var policyKinds = []string{backendPolicy, routePolicy}

// apisixPolicy has the fields of both kinds that decide their status.
type apisixPolicy struct {
	Spec struct {
		TargetRefs []struct{ Kind, Name, SectionName string }
		Priority   any // of the wrong type it closes the routes
	}
}

func targetTopic(policyKind string, target Key) Key {
	return Key{targets, target.Namespace, policyKind + " " + cmp.Or(target.Kind, "Service") + " " + target.Name}
}

func userTopic(policy Key) Key {
	return Key{policyUsers, policy.Namespace, policy.Kind + " " + policy.Name}
}

// target states which objects a policy is for.
func (t *translator) target(key Key) {
	if o := t.cluster.get(key); o != nil {
		t.origin = originOf(o)
		for _, ref := range body[apisixPolicy](o).Spec.TargetRefs {
			t.state(targetTopic(o.Kind, Key{ref.Kind, o.Namespace, ref.Name}), key)
		}
	}
}

// policiesOf returns the names of the policies of a kind for an object, the oldest first.
func (t *translator) policiesOf(kind string, target Key) (names []string) {
	for _, f := range t.stated(targetTopic(kind, target)) {
		names = append(names, f.Name)
	}
	return names
}

// usePolicies states that the policies for an object apply at an IngressClass or a Gateway.
func (t *translator) usePolicies(kind string, target, ancestor Key) {
	for _, name := range t.policiesOf(kind, target) {
		t.state(userTopic(Key{kind, target.Namespace, name}), ancestor)
	}
}

// reportPolicy gives a policy a status at each of this controller's classes and Gateways that it applies at.
func (t *translator) reportPolicy(key Key) {
	users := t.stated(userTopic(key))
	o := t.cluster.get(key)
	if o == nil || (len(users) == 0 && !slices.ContainsFunc(o.Status.Ancestors, func(a ParentStatus) bool { return a.ControllerName == t.options.Controller })) {
		return
	}
	t.rivals = t.rivalParents()
	refused := t.conflictOf(o)
	if problems := t.converter(o.Namespace, nil).Objects([]convert.File{fileOf(o)}).Problems; len(problems) > 0 {
		refused = faultf(Invalid, "%s", strings.Join(textsOf(problems), "; "))
	}
	status := &t.report(o).status
	for _, f := range users[:min(len(users), maxAncestors)] {
		ancestor := f.value.(Key)
		ref := &gatewayv1.ParentReference{Group: new(gatewayv1.Group("networking.k8s.io")), Kind: new(gatewayv1.Kind(ancestor.Kind)), Name: gatewayv1.ObjectName(ancestor.Name)}
		if ancestor.Namespace != "" {
			ref.Group, ref.Namespace = new(gatewayv1.Group(gatewayv1.GroupName)), new(gatewayv1.Namespace(ancestor.Namespace))
		}
		status.Ancestors = append(status.Ancestors, ParentStatus{AncestorRef: ref, Conditions: []metav1.Condition{condition("Accepted", refused)}})
	}
}

// conflictOf returns the fault of a policy that an older one replaces, wholly or in its priority.
func (t *translator) conflictOf(o *Object) *fault {
	own := body[apisixPolicy](o).Spec
	for _, ref := range own.TargetRefs {
		for _, name := range t.policiesOf(o.Kind, Key{ref.Kind, o.Namespace, ref.Name}) {
			if name == o.Name {
				break
			}
			older := body[apisixPolicy](t.get(Key{o.Kind, o.Namespace, name})).Spec
			for _, other := range older.TargetRefs {
				same := other.Kind == ref.Kind && other.Name == ref.Name
				if o.Kind == backendPolicy && same && other.SectionName == ref.SectionName {
					return faultf("Conflicted", "%s is older and has the same target", name)
				}
				if same && !reflect.DeepEqual(own.Priority, older.Priority) && (other.SectionName == ref.SectionName || other.SectionName == "" || ref.SectionName == "") {
					return faultf("Conflicted", "its vars apply, but %s is older and has another priority for %s", name, ref.Name)
				}
			}
		}
	}
	return nil
}

// extend gives a route of an HTTPRoute or GRPCRoute what its policies and its Gateway's GatewayProxy ask for. It
// returns why the route must be closed, or else the warnings. Only where the route leads may a policy put it
// before others, which may be those of other namespaces.
func (t *translator) extend(o *Object, g *gateway, rule string, r *musterv1.Route, leads bool) (closes string, warnings []string) {
	if g.proxy == nil && len(t.policiesOf(routePolicy, o.Key())) == 0 {
		return "", nil
	}
	converter, usual := t.converter(o.Namespace, nil), r.Priority
	if g.proxy != nil {
		converter.Proxy = fileOf(t.get(g.proxy.Key()))
	}
	closed, problems := converter.Extend(r, o.Kind, o.Name, rule)
	if closed {
		return cmp.Or(strings.Join(textsOf(problems), "; "), "an access control cannot be applied"), nil
	}
	warnings = textsOf(problems)
	if !leads && resource.RoutePriority(r) > int64(ptr.Deref(usual, 0)) {
		r.Priority, r.WidePriority, warnings = usual, 0, append(warnings, "the priority of its HTTPRoutePolicy is skipped: neither the Gateway nor its hosts belong to its namespace")
	}
	return "", warnings
}

// leads reports whether a route has policies, and its namespace has the Gateway or the oldest route of each host.
func (t *translator) leads(o *Object, g *gateway, hosts []string) bool {
	return len(t.policiesOf(routePolicy, o.Key())) > 0 && (o.Namespace == g.Namespace || !slices.ContainsFunc(hosts, func(host string) bool {
		first, _ := t.oldest(Key{Kind: gatewayUsers, Name: host})
		return first.Namespace != o.Namespace
	}))
}
