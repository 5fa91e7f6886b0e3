package translate

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Options say for which controller a cluster is translated.
type Options struct {
	// Controller is the name that its GatewayClasses and IngressClasses have.
	Controller string
	// Service leads to the data planes.
	Service Key
	// Plugins are those that objects may have.
	Plugins resource.PluginSet
}

// Plan is what a cluster asks for.
type Plan struct {
	// Items are the objects of the group.
	Items map[resource.Key]*Item
	// Reports say what became of the objects of Kubernetes.
	Reports map[Key]*Report
	// Services are those of Gateways that are missing or differ, Obsolete the names of those
	// without a Gateway.
	Services map[Key]*corev1.Service
	Obsolete []string

	options Options
	reads   map[Key]bool           // without a name: the whole kind
	users   map[Key][]resource.Key // by Service: the items with its endpoints
	// memos hold while the grants and policies do, which steps read without get.
	memos map[string]*memo
	rules []*Object
}

// Item is an object of the group.
type Item struct {
	Resource *musterv1.Resource
	Digest   string
	// Owners are the objects that it is made for.
	Owners []Key

	backends []backend
}

// Reads reports whether a change of an object needs a new plan. For EndpointSlices there is Refresh.
func (p *Plan) Reads(k Key) bool {
	return p.reads[k] || p.reads[Key{Kind: k.Kind}] || k.Kind == "Service" && k.Namespace == p.options.Service.Namespace
}

type translator struct {
	*Plan
	cluster  Cluster
	parents  map[Key]*parent
	grants   map[string][]*gatewayv1.ReferenceGrant // by namespace
	policies map[servicePort][]*policy              // by age
	// ports are those of the data planes that Gateways have.
	ports map[int32]bool
	// earlier are the steps of the plan before; step is the one that runs.
	earlier map[string]*memo
	step    *memo
}

// Translate makes the plan for a cluster. What is wrong with an object is in its report, and does not
// affect the others. before, if not nil, is a plan with the same options. It saves work, and its items
// must not be used afterwards.
func Translate(c Cluster, o Options, before *Plan) *Plan {
	before = cmp.Or(before, &Plan{})
	t := &translator{
		Plan: &Plan{
			Items: make(map[resource.Key]*Item, len(before.Items)), Reports: make(map[Key]*Report, len(before.Reports)), Services: map[Key]*corev1.Service{},
			options: o, reads: make(map[Key]bool, len(before.reads)), users: map[Key][]resource.Key{}, memos: make(map[string]*memo, len(before.memos)),
		},
		cluster: c, parents: map[Key]*parent{}, grants: map[string][]*gatewayv1.ReferenceGrant{},
		policies: map[servicePort][]*policy{}, ports: map[int32]bool{},
	}
	t.rules = append(t.all("ReferenceGrant"), t.all("BackendTLSPolicy")...)
	if slices.EqualFunc(t.rules, before.rules, same) {
		t.earlier = before.memos
	}
	for _, grant := range t.all("ReferenceGrant") {
		t.grants[grant.Namespace] = append(t.grants[grant.Namespace], body[gatewayv1.ReferenceGrant](grant))
	}
	t.readPolicies()
	t.gateways()
	var routes []*Object
	for _, kind := range []string{"HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute"} {
		for _, r := range t.all(kind) {
			t.route(r)
			routes = append(routes, r)
		}
	}
	t.ingresses() // may add warnings to routes
	for _, r := range routes {
		// The controller does not look at the status of a report that it knows.
		if old := before.Reports[r.Key()]; old != nil && sameOfRoute(old, t.report(r)) {
			t.Reports[r.Key()] = old
		}
	}
	return t.Plan
}

// put adds an object to the group, or an owner to the object. Its upstream gets the endpoints of the
// backends.
func (t *translator) put(owner Key, r *musterv1.Resource, backends ...backend) {
	item := Item{Resource: r, Owners: []Key{owner}, backends: backends}
	if len(backends) == 0 {
		item.refresh(t.cluster)
	}
	if t.add(item); t.step != nil {
		t.step.puts = append(t.step.puts, item)
	}
}

func (t *translator) add(given Item) {
	key, owner := resource.KeyOf(given.Resource), given.Owners[0]
	item := t.Items[key]
	if item == nil {
		if item = new(given); len(item.backends) > 0 {
			item.refresh(t.cluster)
		}
		t.Items[key] = item
		for _, b := range item.backends {
			t.users[b.service] = append(t.users[b.service], key)
		}
	}
	if n := len(item.Owners); n == 0 || item.Owners[n-1] != owner {
		item.Owners = append(item.Owners, owner)
	}
}

// permitted reports whether an object may refer to one of the core group.
func (t *translator) permitted(from, to Key) bool {
	return from.Namespace == to.Namespace || slices.ContainsFunc(t.grants[to.Namespace], func(g *gatewayv1.ReferenceGrant) bool {
		return slices.ContainsFunc(g.Spec.From, func(f gatewayv1.ReferenceGrantFrom) bool {
			return f.Group == gatewayv1.GroupName && string(f.Kind) == from.Kind && string(f.Namespace) == from.Namespace
		}) && slices.ContainsFunc(g.Spec.To, func(o gatewayv1.ReferenceGrantTo) bool {
			return o.Group == "" && string(o.Kind) == to.Kind && text(o.Name, to.Name) == to.Name
		})
	})
}

func notPermitted(to Key) *fault {
	return faultf("RefNotPermitted", "no ReferenceGrant in the namespace %s allows the reference to the %s %s", to.Namespace, to.Kind, to.Name)
}

// converter returns package convert for a namespace.
func (t *translator) converter(namespace string, node func(namespace, name, port string) (*musterv1.Node, error)) convert.Cluster {
	return convert.Cluster{Namespace: namespace, Plugins: t.options.Plugins, Node: node, Find: func(kind, name string) []byte {
		if o := t.get(Key{kind, namespace, name}); o != nil {
			return o.json
		}
		return nil
	}}
}

// digest distinguishes lists of values, in n characters.
func digest(n int, values ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return hex.EncodeToString(sum[:])[:n]
}

// id names an object of the group after the one that it is made of, and what distinguishes it from
// others of that one.
func id(k Key, part string, more ...any) string {
	return fmt.Sprintf("%s--%.120s--%.30s-%s", k.Namespace, k.Name, part, digest(12, k, part, more))
}

// routeID begins with the object's age: of two equal routes the data planes take the first by id.
func routeID(o *Object, part string, more ...any) string {
	return fmt.Sprintf("%010d-%s", max(0, o.CreationTimestamp.Unix()), id(o.Key(), part, more...))
}

// Owners returns those of an item, none if the plan does not have it.
func (p *Plan) Owners(key resource.Key) []Key {
	if item := p.Items[key]; item != nil {
		return item.Owners
	}
	return nil
}
