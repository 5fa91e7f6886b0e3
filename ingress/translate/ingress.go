package translate

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// certificate is one that an Ingress or ApisixTls wants to have served.
type certificate struct {
	*musterv1.Ssl
	owner *Object
}

// ingresses translates Ingresses and APISIX's kinds. Each namespace is converted by itself, so that
// none can use the Secrets of another or be its canary.
func (t *translator) ingresses() {
	objects := t.classedObjects()
	var certificates []certificate
	var guards []guard
	var unverified []demand
	for _, namespace := range slices.Sorted(maps.Keys(objects)) {
		var keys []Key
		for _, o := range objects[namespace] {
			keys = append(keys, o.Key())
		}
		rest := remember(t, fmt.Sprint(keys), func() converted { return t.namespace(namespace, keys) })
		certificates = append(certificates, rest.certificates...)
		guards = append(guards, rest.guards...)
		for _, sni := range rest.unverified {
			unverified = append(unverified, demand{namespace, sni})
		}
		for key, warnings := range rest.warnings {
			t.report(t.get(key)).Warnings = slices.Clone(warnings)
		}
	}
	t.serve(certificates)
	for _, g := range guards {
		t.guardAll(g)
	}
	for _, d := range unverified {
		t.closeUnverified(d, certificates)
	}
	for _, o := range slices.Concat(slices.Collect(maps.Values(objects))...) {
		r := t.report(o)
		if o.Kind == "Ingress" {
			r.status.LoadBalancer.Ingress = addressesOf(t.get(t.options.Service))
			continue
		}
		var f *fault
		if len(r.Warnings) > 0 {
			f = faultf("InvalidSpec", "%s", strings.Join(r.Warnings, "; "))
		}
		r.Warnings, r.status.Conditions = nil, []metav1.Condition{condition("Accepted", f), condition("Programmed", f)}
	}
}

// classedObjects returns the objects of this controller's IngressClasses, by namespace.
func (t *translator) classedObjects() map[string][]*Object {
	classes, objects := map[string]bool{}, map[string][]*Object{}
	for _, o := range t.all("IngressClass") {
		if body[classed](o).Spec.Controller == t.options.Controller {
			classes[o.Name] = true
			classes[""] = classes[""] || o.Annotations["ingressclass.kubernetes.io/is-default-class"] == "true"
		}
	}
	for _, kind := range []string{"Ingress", "ApisixRoute", "ApisixTls", "ApisixConsumer", "ApisixPluginConfig", "ApisixGlobalRule"} {
		for _, o := range t.all(kind) {
			switch own := t.options.Service.Namespace; {
			case !classes[cmp.Or(body[classed](o).Spec.IngressClassName, o.Annotations["kubernetes.io/ingress.class"])]:
			case kind == "ApisixGlobalRule" && o.Namespace != own:
				f := faultf("InvalidSpec", "a global rule applies to the requests of all namespaces: put it in the namespace %s", own)
				t.report(o).status.Conditions = []metav1.Condition{condition("Accepted", f)}
			default:
				objects[o.Namespace] = append(objects[o.Namespace], o)
			}
		}
	}
	return objects
}

// converted is what the objects of a namespace convert to, beside items.
type converted struct {
	certificates []certificate
	guards       []guard
	unverified   []string
	warnings     map[Key][]string
}

// namespace adds what the objects of a namespace convert to.
func (t *translator) namespace(namespace string, keys []Key) converted {
	rest := converted{warnings: map[Key][]string{}}
	owners, backends := map[string]*Object{}, map[string]backend{}
	var files []convert.File
	for _, key := range keys {
		o := t.get(key)
		owners[o.Key().String()] = o
		files = append(files, convert.File{Name: o.Key().String(), Data: o.json})
	}
	result := t.converter(namespace, func(of, name, port string) (*musterv1.Node, error) {
		if of != namespace {
			return nil, errors.New("the Service " + name + " is in another namespace")
		}
		b, f := t.backend(Key{"Service", namespace, name}, port)
		if f != nil {
			return nil, errors.New(f.message)
		}
		backends[name+":"+port] = b
		return &musterv1.Node{Host: name + ":" + port}, nil
	}).Objects(files)
	for _, p := range result.Problems {
		if o := owners[p.File]; o != nil {
			rest.warnings[o.Key()] = append(rest.warnings[o.Key()], strings.TrimPrefix(p.Path+": "+p.Message, ": "))
		}
	}
	rest.unverified = result.Unverified
	for _, g := range result.Guards {
		rest.guards = append(rest.guards, guard{g, owners[g.File].Key()})
	}
	var service *musterv1.Service // its routes follow it
	for _, r := range result.Resources {
		o := owners[result.Places[resource.KeyOf(r)].File]
		switch {
		case r.GetSsl() != nil:
			rest.certificates = append(rest.certificates, certificate{r.GetSsl(), o})
			continue
		case r.GetService() != nil:
			service = proto.CloneOf(r.GetService())
			r.GetService().Upstream = nil
		case r.GetRoute() != nil:
			t.ingressRoute(o, service, r.GetRoute(), backends)
		}
		t.put(o.Key(), r)
	}
	return rest
}

// ingressRoute puts a converted route on the listeners http and https, and gives it endpoints.
func (t *translator) ingressRoute(o *Object, s *musterv1.Service, r *musterv1.Route, known map[string]backend) {
	t.putListener(Key{}, &musterv1.Listener{Id: "http", Port: 9080})
	t.putListener(Key{}, &musterv1.Listener{Id: "https", Port: 9443, Protocol: "https"})
	r.Id, r.ListenerIds = routeID(o, "path", r.Id), []string{"http", "https"}
	if len(r.Hosts) == 0 {
		r.Hosts = s.Hosts // for Closed, which has no service
	}
	r.Upstream = proto.CloneOf(cmp.Or(r.Upstream, s.Upstream))
	var backends []backend
	for _, n := range r.Upstream.GetNodes() {
		b, found := known[n.Host]
		if !found { // of an ApisixUpstream
			b = backend{external: n.Host, port: n.Port}
		}
		b.weight = ptr.Deref(n.Weight, 1)
		backends = append(backends, b)
	}
	if len(backends) > 0 {
		r.Upstream.Nodes = nil
		r.UpstreamId, r.Upstream = t.upstream(o.Key(), r.Upstream, backends...), nil
	}
}

// serve gives each host one certificate: one that demands a certificate of clients, else the oldest.
func (t *translator) serve(certificates []certificate) {
	slices.SortStableFunc(certificates, func(a, b certificate) int {
		return cmp.Or(min(1, len(b.Client.GetCa()))-min(1, len(a.Client.GetCa())), byAge(a.owner, b.owner))
	})
	served := map[string]certificate{}
	for _, c := range certificates {
		c.Ssl = proto.CloneOf(c.Ssl) // the next plan may start from it
		c.Id = id(c.owner.Key(), "tls", c.Id)
		c.Snis = slices.DeleteFunc(c.Snis, func(host string) bool {
			first, taken := served[host]
			if !taken {
				served[host] = c
			} else if first.Cert != c.Cert || !proto.Equal(first.Client, c.Client) {
				r := t.report(c.owner)
				r.Warnings = append(r.Warnings, host+" is served with the TLS settings of "+first.owner.Key().String())
			}
			return taken
		})
		if len(c.Snis) > 0 {
			t.put(c.owner.Key(), sslResource(c.Ssl))
		}
	}
}
