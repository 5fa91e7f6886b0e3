package convert

import (
	"cmp"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// canary gives the paths of other Ingresses the backends of a canary. Its requests keep their plugins.
// A canary that is not fully understood gets no requests.
func (k *kubernetes) canary(i ingress) {
	for _, a := range i.annotations.fields() {
		a.read = true // ingress-nginx applies the main Ingress's instead
	}
	spec := i.get("spec")
	spec.ignore("tls")
	type target struct {
		main *ingressPath
		node *musterv1.Node
		from *value
	}
	var targets []target
	refusals := slices.Concat(i.refusals, k.review(i.manifest))
	add := func(host string, path, backend *value) {
		t := target{k.paths[k.pathKey(i, host, path)], k.ingressNode(i, backend), cmp.Or(path, backend)}
		service, _ := serviceOf(backend)
		refusals = append(refusals, k.serviceRefusals(k.backendNamespace(i), service, backend)...)
		if t.main == nil {
			k.left(t.from, "is skipped: no other Ingress has the same host, path and path type", "pass all manifests to muster convert at once")
			return
		}
		if from := i.passthrough(); from != nil && !t.main.passthrough { // the main Ingress decides how the canary is reached
			refusals = append(refusals, refusal{"ssl-passthrough", "only the canary has it; add it to the main Ingress", from})
		}
		if t.node != nil {
			targets = append(targets, t)
		}
		if i.clientAuth().required() && !i.private && !k.host(host).Client.required() { // ingress-nginx requires them for a canary too
			for _, r := range t.main.routes {
				k.close(r.GetPlugins(), resource.WhereRoute, "auth-tls-secret", "only a canary has it; add it to the main Ingress", i.note("auth-tls-secret"))
			}
		}
	}
	for _, rule := range spec.get("rules").items() {
		host := hostOf(rule)
		for _, path := range rule.get("http", "paths").items() {
			add(host, path, path.get("backend"))
		}
	}
	if backend := cmp.Or(spec.get("defaultBackend"), spec.get("backend")); backend != nil {
		add("", nil, backend)
	}
	// An invalid condition would close the path for all requests.
	always, _ := k.canaryHeader(i)
	for _, c := range []struct {
		name      string
		condition []any
	}{{"canary-by-header", always}, {"canary-by-cookie", []any{"cookie_" + i.note("canary-by-cookie").text(), "==", "always"}}} {
		if from := i.note(c.name); from != nil && c.condition != nil {
			if _, problems := resource.ParseVars(listOf([]any{c.condition})); len(problems) > 0 {
				refusals = append(refusals, refusal{c.name, "its name or pattern is not supported", from})
			}
		}
	}
	if refusals = append(refusals, unknownFields(spec)...); len(refusals) > 0 {
		for _, r := range refusals {
			k.left(r.from, "the canary gets no requests because of "+r.name+": "+r.reason, "")
		}
		return
	}
	for _, t := range targets {
		if t.main.hasCanary {
			k.left(t.from, "is skipped: the path has a canary already", "")
			continue
		}
		t.main.hasCanary = true
		k.uses(t.main.from, i.value)
		for _, of := range t.main.routes {
			t.main.service.routes = append(t.main.service.routes, k.split(i, of, t.node, t.from)...)
		}
	}
}

// split gives a route the canary's share, and returns the routes for requests that choose a side. A
// header takes precedence over a cookie, and that over the weight.
func (k *kubernetes) split(i ingress, of *kubeRoute, node *musterv1.Node, from *value) (routes []*kubeRoute) {
	add := func(name string, nodes []*musterv1.Node, conditions ...[]any) {
		r := of.variant(name)
		r.from, r.Upstream.Nodes = from, nil
		for _, n := range nodes {
			r.Upstream.Nodes = append(r.Upstream.Nodes, proto.CloneOf(n))
		}
		for _, condition := range conditions {
			if condition != nil {
				r.require(condition...)
			}
		}
		routes = append(routes, r)
	}
	not := func(condition []any) []any {
		if condition == nil {
			return nil
		}
		return slices.Insert(slices.Clone(condition), 1, any("!"))
	}
	stable, canary := of.GetUpstream().GetNodes(), []*musterv1.Node{node}
	if k.live != nil && len(stable) == 1 && !sameAddress(stable[0], node) { // see [Cluster.Objects]
		standby := proto.CloneOf(stable[0])
		standby.Weight = proto.Int32(0)
		canary = append(canary, standby)
	}
	total := max(100, int32(i.note("canary-weight-total").number(100)))
	share := min(total, int32(i.note("canary-weight").number(0)))
	always, never := k.canaryHeader(i)
	if always != nil {
		add("canary", canary, always)
	}
	if never != nil && share > 0 {
		add("stable", stable, never)
	}
	if cookie := i.note("canary-by-cookie").text(); cookie != "" {
		add("canary by cookie", canary, []any{"cookie_" + cookie, "==", "always"}, not(never))
		if share > 0 {
			add("stable by cookie", stable, []any{"cookie_" + cookie, "==", "never"}, not(always))
		}
	}
	if share > 0 && len(stable) == 1 && !sameAddress(stable[0], node) {
		node = proto.CloneOf(node)
		stable[0].Weight, node.Weight = proto.Int32(total-share), proto.Int32(share)
		of.Upstream.Nodes = append(stable, node)
	}
	return routes
}

// canaryHeader returns the conditions on a header that choose the canary and the main backend.
func (k *kubernetes) canaryHeader(i ingress) (always, never []any) {
	header, value, pattern := i.note("canary-by-header").text(), i.note("canary-by-header-value").text(), i.note("canary-by-header-pattern")
	switch name := variableOf(header); {
	case header == "":
		return nil, nil
	case value != "":
		return []any{name, "==", value}, nil
	case pattern == nil:
		return []any{name, "==", "always"}, []any{name, "==", "never"}
	default:
		if _, err := regexp.Compile(pattern.text()); err != nil {
			k.left(pattern, "is skipped: it is not a valid RE2 regular expression", "")
			return nil, nil
		}
		return []any{name, "~~", pattern.text()}, nil
	}
}
