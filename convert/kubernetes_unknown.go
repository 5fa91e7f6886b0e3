package convert

import (
	"reflect"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// refuse closes an object for each of the refusals.
func (k *kubernetes) refuse(to plugins, where resource.Where, refusals []refusal) {
	for _, r := range refusals {
		k.close(to, where, r.name, r.reason, r.from)
	}
}

// unknownFields returns the fields below a value that the conversion has not read or could not read,
// and marks them as read. Any of them may be a condition or an access control.
func unknownFields(v *value) (refusals []refusal) {
	v.unread(func(field *value) {
		reason := "the field is unknown, and may restrict access"
		if field.invalid() {
			reason, field.expected = "it must be "+field.expected, ""
		}
		field.plain()
		refusals = append(refusals, refusal{field.path[strings.LastIndexByte(field.path, '.')+1:], reason, field})
	})
	return refusals
}

// oneOf returns the text of a value, which becomes invalid if that is none of the allowed ones.
func oneOf(v *value, allowed ...string) string {
	if !slices.Contains(allowed, v.text()) {
		v.expect("one of " + strings.Join(allowed, ", "))
	}
	return v.text()
}

// metadataFields are those of every Kubernetes object, but for annotations.
var metadataFields = strings.Fields(`name generateName namespace labels uid selfLink resourceVersion generation clusterName
	creationTimestamp deletionTimestamp deletionGracePeriodSeconds ownerReferences finalizers managedFields`)

// unknownBesideSpec returns the unknown fields of an object and its metadata, such as annotations with
// the wrong indentation.
func (m *manifest) unknownBesideSpec() (refusals []refusal) {
	m.ignore("status")
	m.get("metadata").ignore(metadataFields...)
	for _, field := range slices.Concat(m.fields(), m.get("metadata").fields()) {
		isAnnotations := field.value == m.peek("metadata").peek("annotations") && (field.fields() != nil || field.empty())
		if field.value != m.peek("spec") && field.value != m.peek("metadata") && !isAnnotations {
			field.read = field.read && field.name != "annotations"
			refusals = append(refusals, unknownFields(field.value)...)
		}
	}
	return refusals
}

// routeGroups are the API groups of the kinds that have routes.
var routeGroups = map[string]string{"Ingress": "networking.k8s.io", "HTTPRoute": gatewayAPI, "GRPCRoute": gatewayAPI, "ApisixRoute": apisixGroup}

// correctKind closes an object with routes whose kind has the wrong case, or whose group is another one of
// Kubernetes itself. If it were skipped, wider routes would take its requests.
func (m *manifest) correctKind() {
	for kind, group := range routeGroups {
		known := m.group == group || (m.group == "extensions" && kind == "Ingress")
		builtIn := !strings.Contains(m.group, ".") || strings.HasSuffix(m.group, ".k8s.io")
		if strings.EqualFold(m.kind, kind) && ((known && m.kind != kind) || (!known && builtIn)) {
			m.kind, m.group = kind, group
			m.refusals = append(m.refusals, refusal{"kind", "it must be " + kind + ", of the API group " + group, m.get("kind")})
		}
	}
}

// namedKinds are used by their name, so that there can be only one object of a name.
var namedKinds = strings.Fields("ApisixConsumer ApisixPluginConfig ApisixUpstream BackendTrafficPolicy ConfigMap Consumer Gateway GatewayProxy HTTPRoutePolicy IngressClass PluginConfig Secret Service")

// repeat handles an object with the name of an earlier one. If they differ, either may be the one in
// force: the routes of the second are closed, or those that use the first.
func (k *kubernetes) repeat(first, m *manifest) {
	differ := slices.ContainsFunc([]func(*manifest) *value{
		func(m *manifest) *value { return m.peek("spec") },
		func(m *manifest) *value { return m.peek("metadata").peek("annotations") },
	}, func(part func(*manifest) *value) bool {
		return !reflect.DeepEqual(part(first).content(), part(m).content())
	})
	same := first.position() + " is the same " + m.kind
	conflict := refusal{"name", same + ", with other contents; pass only one environment's manifests", m.value}
	if differ && !slices.Contains(namedKinds, m.kind) {
		m.repeated, m.refusals = true, append(m.refusals, conflict)
		k.manifests = append(k.manifests, m)
		return
	}
	if m.kind == "Service" { // only its annotations can restrict access
		first.refusals = append(first.refusals, k.review(m)...)
	} else if differ {
		first.refusals = append(first.refusals, conflict)
	}
	k.left(m.value, "is skipped: "+same, "pass only one environment's manifests to muster convert")
	if m.kind == "ConfigMap" { // it may be that of ingress-nginx
		k.other(m)
	}
	m.plain()
}

// content is plain, but marks nothing as read.
func (v *value) content() any {
	if v == nil || v.empty() {
		return nil
	}
	switch data := v.data.(type) {
	case []*value:
		items := make([]any, len(data))
		for i, item := range data {
			items[i] = item.content()
		}
		return items
	case []member:
		object := map[string]any{}
		for _, m := range data {
			object[m.name] = m.content()
		}
		return object
	}
	return v.data
}

// harmlessPolicies are kinds that refer to routes, Gateways or Services, and admit or reject nobody.
var harmlessPolicies = []string{"DNSPolicy", "HealthCheckPolicy", "ObservabilityPolicy", "Telemetry", "TLSPolicy"}

// other handles an object that is not converted, and reports whether that needs a note.
func (k *kubernetes) other(m *manifest) bool {
	defer m.plain()
	labels, notes := m.get("metadata", "labels"), len(k.problems)
	if m.kind == "ConfigMap" && (labels.get("app.kubernetes.io/name").text() == "ingress-nginx" || strings.HasSuffix(m.name, "ingress-nginx-controller") ||
		slices.ContainsFunc(slices.Concat(nginxAccessSettings, nginxSnippets), m.get("data").has)) {
		k.nginxConfigMap(m)
	}
	if m.kind == "Service" && labels.get("app.kubernetes.io/name").text() == "ingress-nginx" {
		for _, v := range []*value{m.get("spec", "loadBalancerSourceRanges"), m.get("metadata", "annotations", "service.beta.kubernetes.io/load-balancer-source-ranges")} {
			if v != nil && !v.empty() {
				k.left(v, "is skipped: it restricts who can reach ingress-nginx", "set the same ranges on the load balancer of the data planes")
			}
		}
	}
	if len(k.problems) > notes { // of ingress-nginx itself
		k.global = append(k.global, m.value)
	}
	if (m.kind == "KongClusterPlugin" || m.kind == "KongPlugin") && labels.get("global").text() == "true" {
		k.policies[[2]string{}] = append(k.policies[[2]string{}], m)
	}
	ofKubernetes := !strings.Contains(m.group, ".") || (strings.HasSuffix(m.group, ".k8s.io") && m.group != gatewayAPI)
	if ofKubernetes || m.kind == "GatewayClass" || m.kind == "ReferenceGrant" {
		return false
	}
	for _, ref := range append(m.targetRefs(), m.get("spec", "targetSelectors").items()...) {
		if target := [2]string{ref.get("kind").text(), ref.get("name").text()}; target[0] != "" {
			k.policies[target] = append(k.policies[target], m)
		}
	}
	return true
}

// mayRestrict reports whether a KongClusterPlugin may keep callers out, or keep data from them or from the upstream.
func mayRestrict(m *manifest) bool {
	p := &kongPlugin{kongObject: kongObject{name: m.get("plugin").text()}, config: m.get("config")}
	role := (&kong{table: kongTable()}).roleOf(p.name)
	return !m.get("disabled").is(false) && (role.keepsOut() || p.withholds() || m.has("configFrom") || m.has("configPatches"))
}

// policiesFor returns the objects that may restrict access to one of a kind and name; one that selects by labels
// applies to the whole kind. Without a kind it returns those that apply to all routes.
func (k *kubernetes) policiesFor(kind, name string) (refusals []refusal) {
	for _, m := range slices.Concat(k.policies[[2]string{kind, name}], k.policies[[2]string{kind}]) {
		k.uses(k.current, m.value)
		if !slices.Contains(harmlessPolicies, m.kind) {
			m.applied, refusals = true, append(refusals, refusal{m.kind, "objects of this kind are not converted", m.value})
		}
	}
	return refusals
}

// serviceRefusals returns what closes the routes to a Service, which from refers to: its annotations and
// the policies for it.
func (k *kubernetes) serviceRefusals(namespace, name string, from *value) []refusal {
	if name == "" {
		return nil
	}
	service, refusals := k.find("Service", namespace, name), k.policiesFor("Service", name)
	if service != nil {
		refusals = append(refusals, service.refusals...)
	}
	for _, a := range service.field("metadata", "annotations").fields() {
		switch t, reason := treatmentOf("Service", a.name, a.text()); {
		case t >= closing:
			refusals = append(refusals, refusal{a.name + " of the Service " + name, reason, from})
		case t == reported:
			k.left(from, a.name+" of the Service "+name+" is skipped: "+reason, "")
		}
	}
	return refusals
}

// nginxAccessSettings are the keys of ingress-nginx's ConfigMap that restrict access to all Ingresses.
var nginxAccessSettings = []string{
	"global-auth-url", "whitelist-source-range", "denylist-source-range", "block-cidrs", "block-user-agents", "block-referers",
	"enable-modsecurity", "enable-owasp-modsecurity-crs",
}

// nginxSnippets are the keys of that ConfigMap whose directives apply to all Ingresses.
var nginxSnippets = []string{"http-snippet", "server-snippet", "location-snippet"}

// IsNginxGuard reports whether a key of ingress-nginx's ConfigMap may restrict access.
func IsNginxGuard(key string) bool {
	return slices.Contains(nginxAccessSettings, key) || slices.Contains(nginxSnippets, key)
}

// replaces reports whether an Ingress has an annotation that ingress-nginx uses instead of a global setting.
func (i ingress) replaces(setting string) bool {
	switch setting {
	case "global-auth-url":
		return i.note("auth-url") != nil || !i.flag(true, "enable-global-auth")
	case "whitelist-source-range":
		return i.note("allowlist-source-range", "whitelist-source-range") != nil
	case "denylist-source-range":
		return i.note("denylist-source-range") != nil
	}
	return false
}

// nginxConfigMap reports the settings of ingress-nginx itself.
func (k *kubernetes) nginxConfigMap(m *manifest) {
	for _, setting := range m.get("data").members() {
		text := setting.text()
		switch snippet := slices.Contains(nginxSnippets, setting.name); {
		case text == "" || setting.name == "allow-snippet-annotations" || setting.name == "annotations-risk-level":
		case slices.Contains(nginxAccessSettings, setting.name) && text != "false", snippet && parseSnippet(text).refused != "":
			k.nginxSettings = append(k.nginxSettings, refusal{setting.name, "global settings of ingress-nginx are not converted", setting.value})
		default:
			k.left(setting.value, "is skipped: global settings of ingress-nginx are not converted", "")
		}
	}
}
