package translate

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/musterhq/muster/convert"
	"github.com/musterhq/muster/internal/precedence"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Options say for which controller a cluster is translated.
type Options struct {
	// Controller is the name that its GatewayClasses and IngressClasses have.
	Controller string
	// Installation tells apart the controllers with that name: classes have it as a label. It may be empty.
	Installation string
	// Predecessor, if not empty, names the Lease of an older installation, which serves the classes without that label.
	Predecessor string
	// Since is when this installation's Lease was created.
	Since time.Time
	// Service leads to the data planes.
	Service Key
	// Plugins are those that objects may have.
	Plugins resource.PluginSet
	// DefaultCertificate is the Secret for the hosts of Ingresses that have no certificate, if any.
	DefaultCertificate Key
	// FallbackCertificate, with Cert and Key, takes its place for the hosts that must have one.
	FallbackCertificate *musterv1.Ssl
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
	// Records stand for the items that keep the guards of other controllers. The Cluster of the next translation must have them.
	Records []*Object

	options Options
	steps   map[stepID]*step
	readers map[Key]map[stepID]bool // by topic
	topics  map[Key]topic
	holders map[resource.Key][]holder     // by age
	users   map[Key]map[resource.Key]bool // by Service: the items with its endpoints
	units   map[Key]*unit
	// ranked are the routes, and places the keys of those whose priorities matter to each other.
	ranked map[resource.Key]*ranked
	places map[precedence.Place]map[resource.Key]bool
	// memos hold while the grants and policies do, which routes read without get.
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
	// rank orders a route among those that it ties with. The default is its id.
	rank string
}

// own adds owners. Those of one step are adjacent, so only the last can be a repetition.
func (i *Item) own(owners ...Key) {
	for _, owner := range owners {
		if n := len(i.Owners); n == 0 || i.Owners[n-1] != owner {
			i.Owners = append(i.Owners, owner)
		}
	}
}

// translator runs one step.
type translator struct {
	*Plan
	*step
	cluster Cluster
	// rivals are the parents of other installations, in the steps that report on routes and policies.
	rivals map[Key]bool

	// The other fields are those of the step for the Gateway API.
	parents  map[Key]*parent
	grants   map[string][]*gatewayv1.ReferenceGrant // by namespace
	policies map[servicePort][]*policy              // by age
	foreign  []*Object                              // the policies of other controllers
	// ports are those of the data planes that Gateways have.
	ports map[int32]bool
	// earlier are the memos of the run before; memo is the one being recorded.
	earlier map[string]*memo
	memo    *memo
}

func newTranslator(p *Plan, c Cluster) *translator {
	return &translator{Plan: p, cluster: c, step: &step{
		reads: map[Key]bool{}, facts: map[Key][]any{}, items: map[resource.Key]*Item{}, reports: map[Key]*Report{},
	}}
}

// Translate makes the plan for a cluster. What is wrong with an object is in its report, and does not
// affect the others. before, if not nil, is a plan with the same options, and saves some work;
// [Plan.Update] saves more.
func Translate(c Cluster, o Options, before *Plan) *Plan {
	before = cmp.Or(before, &Plan{})
	p := &Plan{
		Items: map[resource.Key]*Item{}, Reports: map[Key]*Report{},
		options: o, steps: map[stepID]*step{}, readers: map[Key]map[stepID]bool{}, topics: map[Key]topic{},
		holders: map[resource.Key][]holder{}, users: map[Key]map[resource.Key]bool{}, units: map[Key]*unit{},
		ranked: map[resource.Key]*ranked{}, places: map[precedence.Place]map[resource.Key]bool{},
		memos: before.memos, rules: before.rules,
	}
	u := p.newUpdate(c)
	for _, kind := range slices.Concat(indexedKinds, policyKinds, []string{proxyKind}) {
		for key := range c[Key{Kind: kind}] {
			u.start(key)
		}
	}
	u.dirty[gatewayAPI][Key{}], u.dirty[certifying][Key{}] = true, true
	u.run()
	return p
}

func (t *translator) run(phase phase, key Key) {
	switch u := t.units[key]; {
	case phase == gatewayAPI:
		t.gatewayAPI()
	case phase == targeting:
		t.target(key)
	case key.Kind == proxyKind:
		t.serveProxy(key)
	case slices.Contains(policyKinds, key.Kind):
		if phase == serving {
			t.reportPolicy(key)
		}
	case phase == indexing:
		t.index(key)
	case phase == certifying && key == Key{}:
		t.serveDefaultCertificate()
	case u != nil && (phase == certifying || !slices.Contains(httpKinds, key.Kind)):
		t.origin = originOf(u.Object)
		[...]func(*unit){converting: t.convert, certifying: t.certify, serving: t.serve}[phase](u)
		if phase == serving {
			t.report(u.Object).keepsStatus = u.Kind != "Consumer" && t.isPreviewed(u.class)
		}
	}
}

// gatewayAPI translates all Gateways and their routes.
func (t *translator) gatewayAPI() {
	t.parents, t.grants, t.policies, t.ports = map[Key]*parent{}, map[string][]*gatewayv1.ReferenceGrant{}, map[servicePort][]*policy{}, map[int32]bool{}
	t.Services, t.Obsolete = map[Key]*corev1.Service{}, nil
	rules := slices.Concat(t.all("ReferenceGrant"), t.all("BackendTLSPolicy"), t.all(backendPolicy), t.all(routePolicy))
	if slices.EqualFunc(rules, t.rules, same) {
		t.earlier = t.memos
	}
	t.rules, t.memos = rules, make(map[string]*memo, len(t.memos))
	for _, grant := range t.all("ReferenceGrant") {
		t.grants[grant.Namespace] = append(t.grants[grant.Namespace], body[gatewayv1.ReferenceGrant](grant))
	}
	t.rivals = t.rivalParents()
	t.readPolicies()
	t.gateways()
	t.reportClasses()
	t.recordRequirements()
	t.readForeignPolicies()
	for _, kind := range []string{"HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute"} {
		for _, r := range t.all(kind) {
			t.route(r)
		}
	}
	t.guardRoutes() // may add warnings
	for key, report := range t.reports {
		// The controller does not look at the status of a report that it knows.
		if old := t.Reports[key]; old != nil && old.saysSame(report) {
			t.reports[key] = old
		}
	}
}

// put adds an object to the group, or an owner to the object. Its upstream gets the endpoints of the
// backends.
func (t *translator) put(owner Key, r *musterv1.Resource, backends ...backend) {
	item := Item{Resource: r, Digest: string(resource.Digest(r)), Owners: []Key{owner}, backends: backends}
	if t.add(item); t.memo != nil {
		t.memo.puts = append(t.memo.puts, item)
	}
}

// add adds a copy of an item to the step.
func (t *translator) add(item Item) {
	key := resource.KeyOf(item.Resource)
	if known := t.items[key]; known != nil {
		known.own(item.Owners...)
		return
	}
	item.Owners = slices.Clip(item.Owners)
	t.items[key] = &item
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
	return convert.Cluster{
		Namespace: namespace, Plugins: t.options.Plugins, Node: node,
		Find: func(kind, name string) []byte {
			if o := t.get(Key{kind, namespace, name}); o != nil {
				return o.json
			}
			return nil
		},
		Policies: func(kind, targetKind, name string) []string {
			return t.policiesOf(kind, Key{targetKind, namespace, name})
		},
	}
}

// converterFor returns package convert for an Ingress or APISIX object.
func (t *translator) converterFor(u *unit, node func(namespace, name, port string) (*musterv1.Node, error)) convert.Cluster {
	c := t.converter(u.Namespace, node)
	if u.Kind == "Ingress" || u.Kind == "ApisixRoute" {
		if proxy, _ := t.proxyOf(u.class); proxy != nil { // serve closes the routes otherwise
			c.Proxy = fileOf(proxy)
		}
		c.Class = u.class.Name
	}
	return c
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
