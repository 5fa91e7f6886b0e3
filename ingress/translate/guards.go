package translate

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/convert"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// guard is one of an ApisixGlobalRule.
type guard struct {
	convert.Guard
	owner Key
}

// guardAll gives every route a guard, and closes those that cannot have it.
func (t *translator) guardAll(g guard) {
	for _, item := range t.Items {
		r := item.Resource.GetRoute()
		if r == nil {
			continue
		}
		own := cmp.Or(r.Plugins[g.Plugin],
			t.planned(musterv1.Kind_KIND_PLUGIN_CONFIG, r.PluginConfigId).GetPluginConfig().GetPlugins()[g.Plugin],
			t.planned(musterv1.Kind_KIND_SERVICE, r.ServiceId).GetService().GetPlugins()[g.Plugin])
		switch {
		case g.Config == nil:
			t.close(item, "the "+g.Plugin+" of "+g.owner.String()+" is not valid")
		case own == nil:
			r = proto.CloneOf(r) // the next plan may start from it
			proto.Merge(r, &musterv1.Route{Plugins: plugins{g.Plugin: g.Config}})
			item.Resource = routeResource(r)
			item.refresh(t.cluster)
		case !proto.Equal(own, g.Config): // one would replace the other
			t.close(item, "its "+g.Plugin+" differs from that of "+g.owner.String())
		}
		item.Owners = append(slices.Clip(item.Owners), g.owner) // the rule is programmed when the routes are
	}
}

// demand is that of a namespace for certificates from the clients of a server name.
type demand struct{ namespace, sni string }

// guards reports whether an item is a route that must be closed while the demand is not enforced. Of other
// namespaces only Ingresses and ApisixRoutes that name the host are: wider ones are open under other names.
func (d demand) guards(item *Item) bool {
	r, own := item.Resource.GetRoute(), item.Owners[0].Namespace == d.namespace
	return r != nil && (own || slices.Contains(r.ListenerIds, "https")) && convert.NeedsClientCertificate(r, d.sni, own)
}

// closeUnverified closes the routes of a demand, unless a certificate of another namespace makes it, too.
func (t *translator) closeUnverified(d demand, served []certificate) {
	if slices.ContainsFunc(served, func(c certificate) bool { return c.Client != nil && slices.Contains(c.Snis, d.sni) }) {
		return
	}
	for _, item := range t.Items {
		if d.guards(item) {
			t.close(item, "the namespace "+d.namespace+" requires client certificates for "+d.sni+", but has no Secret for that")
		}
	}
}

// Guarded returns the routes that an item of the plan may keep callers out of.
func (p *Plan) Guarded(key resource.Key) (routes []resource.Key) {
	if key.Kind == musterv1.Kind_KIND_ROUTE { // many may be refused at once
		return nil
	}
	by := p.Items[key]
	for at, item := range p.Items {
		if item.Resource.GetRoute() != nil && p.guards(by, item) {
			routes = append(routes, at)
		}
	}
	return routes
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
		return slices.ContainsFunc(ssl.Snis, func(sni string) bool { return demand{by.Owners[0].Namespace, sni}.guards(route) })
	}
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
	route.Resource = Closed(route.Resource.GetRoute())
	route.refresh(t.cluster)
	if r, warning := t.report(t.get(route.Owners[0])), "a route responds with 500: "+why; !slices.Contains(r.Warnings, warning) {
		r.Warnings = append(r.Warnings, warning)
	}
}
