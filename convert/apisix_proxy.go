package convert

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/closed"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// proxyKind has plugins for all routes of the IngressClasses and Gateways that name it.
const proxyKind = "GatewayProxy"

// proxyRef returns the reference of an IngressClass or Gateway to a GatewayProxy, nil if it has none.
func (m *manifest) proxyRef() *value {
	ref := m.peek("spec").peek("infrastructure").peek("parametersRef")
	if m.kind == "IngressClass" {
		ref = m.peek("spec").peek("parameters")
	}
	if ref.peek("kind").content() != proxyKind {
		return nil
	}
	ref.plain()
	return ref
}

// proxyOf returns the GatewayProxy that an IngressClass or Gateway names, nil if that is not in the files.
func (k *kubernetes) proxyOf(m *manifest) *manifest {
	ref := m.proxyRef()
	namespace := cmp.Or(ref.get("namespace").text(), m.get("metadata", "annotations").peek(apisixGroup+"/parameters-namespace").text(), m.namespace)
	return k.byName[[3]string{proxyKind, namespace, ref.get("name").text()}]
}

// indexProxies finds the GatewayProxies that nothing names, and the one that holds for all routes, if any.
func (k *kubernetes) indexProxies() {
	var all []*manifest
	named := map[*manifest]bool{}
	for _, m := range k.manifests {
		switch {
		case m.kind == proxyKind && m.group == apisixGroup:
			all = append(all, m)
		case m.kind == "IngressClass" || m.kind == "Gateway":
			named[k.proxyOf(m)] = true
			if m.kind == "IngressClass" && m.isDefaultClass() {
				k.defaultClass = m
			}
		}
	}
	if len(all) == 1 && !named[nil] && k.live == nil {
		k.globalProxy = all[0]
		return
	}
	k.unnamedProxies = slices.DeleteFunc(all, func(m *manifest) bool { return named[m] })
}

// useProxy gives a service the plugins of the GatewayProxy that its IngressClass or Gateway names. If that
// parent is not in the files, any GatewayProxy that nothing names may be meant.
func (k *kubernetes) useProxy(s *kubeService, parent *manifest) {
	var proxies []*manifest
	switch {
	case k.live != nil && k.live.Proxy.Data != nil:
		proxies = []*manifest{{value: k.parse(k.live.Proxy), kind: proxyKind, name: k.live.Proxy.Name}}
	case k.live != nil, k.globalProxy != nil:
	case parent == nil:
		proxies = k.unnamedProxies
	case parent.proxyRef() == nil:
	case k.proxyOf(parent) == nil:
		k.close(s.GetPlugins(), resource.WhereService, proxyKind, "the GatewayProxy of the "+parent.kind+" "+parent.name+" is not in the files", s.from)
	default:
		proxies = []*manifest{k.proxyOf(parent)}
	}
	for _, proxy := range proxies {
		k.uses(s.from, proxy.value)
		if shared := k.pluginsOfProxy(proxy); closed.Is(shared) {
			k.close(s.GetPlugins(), resource.WhereService, proxyKind, proxy.name+" has an access control that cannot be applied", s.from)
		} else {
			s.shared = append(s.shared, sharedPlugins{shared, proxy.value})
		}
	}
}

// proxyFields of a GatewayProxy are not about routes.
var proxyFields = []string{"provider", "publishService", "statusAddress", "pluginMetadata"}

// pluginsOfProxy returns the plugins of a GatewayProxy for each of its routes.
func (k *kubernetes) pluginsOfProxy(m *manifest) plugins {
	shared := plugins{}
	m.get("spec").ignore(proxyFields...)
	k.pluginsOfConfig(shared, m)
	if limit := shared["limit-count"]; limit != nil {
		shareCounter(limit, resource.GeneratedID(proxyKind, m.get("metadata", "namespace").text(), m.get("metadata", "name").text()))
	}
	for _, name := range []string{"limit-conn", "limit-req"} {
		if shared[name] != nil {
			k.left(m.get("spec", "plugins"), name+" does not count the requests of all routes together", "")
		}
	}
	return shared
}

// gatewayProxy converts the plugin metadata of a GatewayProxy, and its plugins if they hold for all routes.
func (k *kubernetes) gatewayProxy(m *manifest) {
	for _, p := range m.get("spec", "pluginMetadata").members() {
		one := plugins{}
		k.add(one, resource.WhereMetadata, p.name, p.object(), p.value)
		if one[p.name] != nil {
			k.emit(&musterv1.Resource{Kind: &musterv1.Resource_PluginMetadata{PluginMetadata: &musterv1.PluginMetadata{Id: p.name, Metadata: one[p.name]}}}, p.value)
		}
	}
	if m != k.globalProxy {
		k.pluginsOfProxy(m)
		return
	}
	m.get("spec").ignore(proxyFields...)
	k.apisixGlobalRule(m)
}

// share gives a service the plugins that its routes have from a global rule or a GatewayProxy. APISIX would run
// them beside a route's own plugin of the same name, which here replaces them.
func (k *kubernetes) share(s *kubeService, shared sharedPlugins) {
	for _, name := range slices.Sorted(maps.Keys(shared.plugins)) {
		config := shared.plugins[name]
		differs := func(to plugins, where resource.Where, from *value) {
			if IsGuard(name) {
				k.close(to, where, name, "it differs from that at "+shared.from.position(), from)
			} else {
				k.left(from, "has its own "+name+", which replaces that at "+shared.from.position(), "")
			}
		}
		if own := s.Plugins[name]; own == nil || (closed.Is(shared.plugins) && name == closed.Plugin) {
			s.Plugins[name] = proto.CloneOf(config)
		} else if !proto.Equal(own, config) {
			differs(s.GetPlugins(), resource.WhereService, s.from)
		}
		for _, r := range s.routes {
			if own := r.own(name); own != nil && !proto.Equal(own, config) && !closed.Is(s.GetPlugins()) && !closed.Is(r.GetPlugins()) {
				differs(r.GetPlugins(), resource.WhereRoute, r.from)
			}
		}
	}
}
