package convert

import (
	"cmp"
	"math"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// APISIX's policies apply to objects of their own namespace.
const (
	backendPolicyKind = "BackendTrafficPolicy"
	routePolicyKind   = "HTTPRoutePolicy"
)

// policyTarget is an object for which there may be policies of a kind.
type policyTarget struct{ policy, kind, namespace, name string }

// indexPolicies finds the targets of the policies in the files.
func (k *kubernetes) indexPolicies(manifests []*manifest) {
	policies := slices.DeleteFunc(slices.Clone(manifests), func(m *manifest) bool { return m.kind != backendPolicyKind && m.kind != routePolicyKind })
	slices.SortStableFunc(policies, func(a, b *manifest) int { return strings.Compare(a.age(), b.age()) })
	for _, m := range policies {
		for _, ref := range m.targetRefs() {
			at := policyTarget{m.kind, cmp.Or(ref.get("kind").text(), "Service"), m.namespace, ref.get("name").text()}
			if !slices.Contains(k.attached[at], m) {
				k.attached[at] = append(k.attached[at], m)
			}
		}
	}
}

func (m *manifest) targetRefs() []*value {
	return slices.Concat(m.get("spec", "targetRefs").items(), m.get("spec", "targetRef").items())
}

// policiesOf returns the policies for a target, the oldest first. sections are the names of the parts that count,
// with "" for the whole target; nil is all.
func (k *kubernetes) policiesOf(at policyTarget, sections ...string) (policies []*manifest) {
	if _, asked := k.attached[at]; !asked && k.live != nil && k.live.Policies != nil && at.namespace == k.live.Namespace {
		k.attached[at] = nil
		for _, name := range k.live.Policies(at.policy, at.kind, at.name) {
			if m := k.find(at.policy, at.namespace, name); m != nil {
				k.attached[at] = append(k.attached[at], m)
			}
		}
	}
	for _, m := range k.attached[at] {
		if slices.ContainsFunc(m.targetRefs(), func(ref *value) bool {
			return cmp.Or(ref.get("kind").text(), "Service") == at.kind && ref.get("name").text() == at.name &&
				(sections == nil || slices.Contains(sections, ref.get("sectionName").text()))
		}) {
			k.uses(k.current, m.value)
			m.applied, policies = true, append(policies, m)
		}
	}
	return policies
}

// backendPolicy returns the settings of a BackendTrafficPolicy.
func (k *kubernetes) backendPolicy(m *manifest) *musterv1.Upstream {
	return k.decodeUpstream(k.upstreamFields(m, m.get("spec"), "targetRefs", "targetRef"), cmp.Or(m.get("spec"), m.value))
}

// backendSettings returns how a port of a Service is reached: as the oldest BackendTrafficPolicy for a section
// says, else as that for the whole Service does, else by its appProtocol.
func (k *kubernetes) backendSettings(namespace, service, section, appProtocol string) *musterv1.Upstream {
	at := policyTarget{backendPolicyKind, "Service", namespace, service}
	policies := k.policiesOf(at, section)
	if len(policies) == 0 {
		policies = k.policiesOf(at, "")
	}
	if len(policies) == 0 {
		return &musterv1.Upstream{Scheme: schemeOf(appProtocol)}
	}
	for _, m := range policies[1:] {
		k.left(m.value, "is skipped for the Service "+service+": "+policies[0].name+" is older and has the same target", "")
	}
	return k.backendPolicy(policies[0])
}

// routeBackend is backendSettings for a backend of an HTTPRoute or GRPCRoute.
func (k *kubernetes) routeBackend(kind, namespace, service, portName, appProtocol string) *musterv1.Upstream {
	up := k.backendSettings(namespace, service, portName, appProtocol)
	if kind == "GRPCRoute" || appProtocol == "kubernetes.io/h2c" { // HTTP/2
		up.Scheme = strings.Replace(cmp.Or(up.Scheme, "http"), "http", "grpc", 1)
	}
	if up.GetTimeout().GetConnect() == 0 {
		up.Timeout = cmp.Or(up.Timeout, &musterv1.Timeout{Send: usualTimeout, Read: usualTimeout})
		up.Timeout.Connect = connectTimeout
	}
	return up
}

// routePolicy returns the conditions and the priority of an HTTPRoutePolicy. What is wrong with it becomes
// its refusals.
func (k *kubernetes) routePolicy(m *manifest) (conditions []any, priority *value) {
	spec := m.get("spec")
	spec.ignore("targetRefs", "targetRef")
	priority = spec.get("priority")
	priority.number(0)
	for _, v := range spec.get("vars").items() {
		condition := v.plain()
		if _, problems := resource.ParseVars(listOf([]any{condition})); len(problems) == 0 {
			conditions = append(conditions, condition)
		} else if invalid := (refusal{"vars", problems[0].Message, v}); !slices.Contains(m.refusals, invalid) {
			m.refusals = append(m.refusals, invalid)
		}
	}
	m.refusals = append(m.refusals, unknownFields(spec)...)
	return conditions, priority
}

// checkRoutePolicy reports what is wrong with an HTTPRoutePolicy, also if no route has it.
func (k *kubernetes) checkRoutePolicy(m *manifest) {
	k.routePolicy(m)
	for _, r := range m.refusals {
		k.left(r.from, "closes the routes of its targets: "+r.reason, "")
	}
}

// applyRoutePolicies gives a route the conditions of all policies, and returns the priority of the oldest.
// APISIX's controller applies none of several with different priorities, which would admit more.
func (k *kubernetes) applyRoutePolicies(r *kubeRoute, policies []*manifest) (priority *value) {
	for n, m := range policies {
		conditions, own := k.routePolicy(m)
		for _, condition := range conditions {
			r.Vars = listOf(append(r.GetVars().AsSlice(), condition))
		}
		if len(m.refusals) > 0 {
			k.close(r.GetPlugins(), resource.WhereRoute, routePolicyKind+" "+m.name, m.refusals[0].name+": "+m.refusals[0].reason, r.from)
		}
		if n == 0 {
			priority = own
		} else if own.text() != priority.text() {
			k.left(r.from, "has the priority of the HTTPRoutePolicy "+policies[0].name+", which is older than "+m.name, "give both the same priority")
		}
	}
	return priority
}

// applyRulePolicies applies the HTTPRoutePolicies for a rule of an HTTPRoute to one of its routes.
//
// In APISIX a policy replaces a priority that grows with the length of the hostnames, and is 2,048 at most for a
// plain match without any. A route comes before those without a policy only if its own is higher.
func (k *kubernetes) applyRulePolicies(r *kubeRoute, m *manifest, rule string) {
	policies := k.policiesOf(policyTarget{routePolicyKind, m.kind, m.namespace, m.name}, "", rule)
	if len(policies) == 0 {
		return
	}
	var exact, longest int64
	for _, host := range r.Hosts {
		longest = max(longest, int64(len(host)))
		if !strings.Contains(host, "*") {
			exact = max(exact, int64(len(host)))
		}
	}
	const span, before, behind = 500_000_000, 1_000_000, -600_000_000
	if usual, priority := exact<<31+longest<<23+2048, k.applyRoutePolicies(r, policies).integer(); priority > usual {
		prioritize(r, before, priority-usual)
	} else {
		prioritize(r, behind, max(-span, min(priority, span)))
	}
}

// prioritize gives a route the priority base+offset, or the nearest possible one. Negative ones keep to 32 bits:
// the controller's own last routes must come after them.
func prioritize(r *kubeRoute, base, offset int64) {
	setPriority(r.Route, base+max(math.MinInt32-base, min(offset, math.MaxInt64-max(base, 0))))
}
