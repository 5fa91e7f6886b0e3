package translate

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// guard is one of an ApisixGlobalRule, which every route gets.
type guard struct {
	convert.Guard
	owner Key
}

// unappliedGuard names the annotations of other gateways on a route of the Gateway API or on its Service,
// if one of them may restrict access. It is empty otherwise, and for nil.
func unappliedGuard(o *Object) string {
	if o == nil {
		return ""
	}
	closes, problems := convert.Cluster{}.Annotations(o.Kind, o.Annotations)
	if !closes {
		return ""
	}
	return strings.Join(textsOf(problems), "; ")
}

func textsOf(problems resource.Problems) (texts []string) {
	for _, p := range problems {
		texts = append(texts, strings.TrimPrefix(p.Path+": "+p.Message, ": "))
	}
	return texts
}

// routes returns those of the step, by id.
func (t *translator) routes() []*Item {
	routes := slices.DeleteFunc(slices.Collect(maps.Values(t.items)), func(item *Item) bool { return item.Resource.GetRoute() == nil })
	slices.SortFunc(routes, func(a, b *Item) int { return cmp.Compare(a.Resource.GetRoute().Id, b.Resource.GetRoute().Id) })
	return routes
}

// guardRoutes applies the guards of other objects to the routes of the step.
func (t *translator) guardRoutes() {
	for _, item := range t.routes() {
		for _, f := range t.stated(Key{Kind: globalGuards}) {
			t.guard(item, f.value.(*guard))
		}
		namespace := item.Owners[0].Namespace
		for _, f := range t.stated(Key{Kind: unmetDemands, Namespace: namespace}) {
			if d := (demand{namespace, f.value.(string)}); d.guards(item) {
				t.close(item, d.unmet())
			}
		}
	}
}

// guard gives a route a guard, or closes it if it cannot have that.
func (t *translator) guard(item *Item, g *guard) {
	r := item.Resource.GetRoute()
	own := r.Plugins[g.Plugin]
	if configs := t.stated(Key{Kind: pluginConfigs, Name: r.PluginConfigId}); len(configs) > 0 {
		own = cmp.Or(own, configs[0].value.(*musterv1.PluginConfig).Plugins[g.Plugin])
	}
	if service := t.items[resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: r.ServiceId}]; service != nil {
		own = cmp.Or(own, service.Resource.GetService().Plugins[g.Plugin])
	}
	switch {
	case g.Config == nil:
		t.close(item, "the "+g.Plugin+" of "+g.owner.String()+" is not valid")
	case own == nil:
		r = proto.CloneOf(r) // the next run may start from it
		proto.Merge(r, &musterv1.Route{Plugins: plugins{g.Plugin: g.Config}})
		item.set(routeResource(r))
	case !proto.Equal(own, g.Config): // one would replace the other
		t.close(item, "its "+g.Plugin+" differs from that of "+g.owner.String())
	}
	item.own(g.owner) // the rule is programmed when the routes are
}

// demand is that of a namespace for certificates from the clients of a server name.
type demand struct{ namespace, sni string }

// guards reports whether an item is a route that must be closed while the demand is not enforced. Of other
// namespaces only Ingresses and ApisixRoutes that name the host are: wider ones are open under other names.
func (d demand) guards(item *Item) bool {
	r, own := item.Resource.GetRoute(), item.Owners[0].Namespace == d.namespace
	if r != nil && d.sni == "*" { // servers refuse it with client certificates
		return own && convert.NeedsClientCertificate(&musterv1.Route{Uris: r.Uris}, d.sni, true)
	}
	return r != nil && (own || slices.Contains(r.ListenerIds, "https")) && convert.NeedsClientCertificate(r, d.sni, own)
}

func (d demand) unmet() string {
	return "the namespace " + d.namespace + " requires client certificates for " + d.sni + ", and they cannot be verified"
}

// Guarded returns the routes and stream routes that an item of the plan may keep callers out of.
func (p *Plan) Guarded(key resource.Key) (routes []resource.Key) {
	if key.Kind == musterv1.Kind_KIND_ROUTE { // many may be refused at once
		return nil
	}
	for at := range p.Items {
		if p.Guards(key, at) {
			routes = append(routes, at)
		}
	}
	return routes
}

// Guards reports whether [Plan.Guarded] of an item includes a route.
func (p *Plan) Guards(by, route resource.Key) bool {
	if route.Kind == musterv1.Kind_KIND_STREAM_ROUTE {
		ssl, stream := p.planned(by.Kind, by.ID).GetSsl(), p.planned(route.Kind, route.ID).GetStreamRoute()
		return ssl.GetClient() != nil && ssl.Type != "listener" && stream.GetServerPort() != 0 && stream.Sni != "" &&
			slices.ContainsFunc(ssl.Snis, func(sni string) bool { return p.servedAs(stream.Sni, sni) })
	}
	return route.Kind == musterv1.Kind_KIND_ROUTE && p.Items[by] != nil && p.Items[route] != nil && p.guards(p.Items[by], p.Items[route])
}

func (p *Plan) guards(by, route *Item) bool {
	switch r, ssl := route.Resource.GetRoute(), by.Resource.GetSsl(); {
	case by.Resource.GetService() != nil:
		return r.ServiceId == by.Resource.GetService().Id
	case by.Resource.GetPluginConfig() != nil:
		return r.PluginConfigId == by.Resource.GetPluginConfig().Id
	case by.Resource.GetGlobalRule() != nil:
		return convert.IsGuard(by.Resource.GetGlobalRule().Id) // it is named after its plugin
	case ssl.GetClient() == nil:
		return false
	case ssl.Type == "listener":
		return slices.ContainsFunc(r.ListenerIds, func(id string) bool {
			return slices.Contains(p.planned(musterv1.Kind_KIND_LISTENER, id).GetListener().GetSslIds(), ssl.Id)
		}) && (len(ssl.Snis) == 0 || convert.NeedsClientCertificate(r, ssl.Snis[0], true))
	default:
		namespace := by.Owners[0].Namespace
		return slices.ContainsFunc(ssl.Snis, func(sni string) bool {
			return demand{namespace, sni}.guards(route) && (route.Owners[0].Namespace == namespace || slices.ContainsFunc(r.Hosts, func(host string) bool {
				return p.servedAs(strings.ToLower(host), strings.ToLower(sni))
			}))
		})
	}
}

// servedAs reports whether a server name covers a host, and the plan has no ssl for a closer name.
func (p *Plan) servedAs(host, sni string) bool {
	for host != "" && host != sni && p.planned(musterv1.Kind_KIND_SSL, hostID("tls", host)) == nil {
		host = wildcardAbove(host)
	}
	return host == sni
}

// planned returns an object of the plan, nil if there is none.
func (p *Plan) planned(kind musterv1.Kind, id string) *musterv1.Resource {
	if item := p.Items[resource.Key{Kind: kind, ID: id}]; item != nil {
		return item.Resource
	}
	return nil
}

// close closes a route, and tells its owner why.
func (t *translator) close(route *Item, why string) {
	route.set(Closed(route.Resource.GetRoute()))
	owner := route.Owners[0]
	if t.origin != (origin{}) { // the routes of a canary are part of its main Ingress's step
		owner = t.origin.Key
	}
	t.report(t.get(owner)).warn("a route responds with 500: " + why)
}
