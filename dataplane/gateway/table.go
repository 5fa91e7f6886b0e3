package gateway

import (
	"fmt"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/radix"
)

// table is the configuration that serves requests. An update replaces it as a whole. It is
// immutable and shares structure with the previous one.
type table struct {
	listeners    map[string]*listenerConfig
	streams      map[string]*streamConfig
	routeConfigs map[string]*routeConfig
	vhosts       *radix.Tree[*virtualHost] // those of VHDS, by resource name
	domains      map[string]*domains       // by name of the route configuration
	clusters     *radix.Tree[*cluster]
	extensions   *radix.Tree[*extensionConfig]
	secrets      *radix.Tree[*secret]
	rollout      rolloutSide
	consumers    func() map[string]bool // their usernames, found on demand
}

func emptyTable() *table {
	return &table{
		listeners: map[string]*listenerConfig{}, streams: map[string]*streamConfig{}, routeConfigs: map[string]*routeConfig{},
		vhosts: radix.New[*virtualHost](), domains: map[string]*domains{},
		clusters: radix.New[*cluster](), extensions: radix.New[*extensionConfig](), secrets: radix.New[*secret](),
		consumers: func() map[string]bool { return nil },
	}
}

// routeConfig is a compiled RouteConfiguration, without the virtual hosts of VHDS.
type routeConfig struct {
	name                  string
	vhostHeader           string // canonical; empty selects by :authority
	perFilter             map[string]perFilter
	onRequest, onResponse mutations
	inline                []*virtualHost
}

func (g *Gateway) decodeRouteConfig(body *anypb.Any) (*routeConfig, error) {
	m := &routev3.RouteConfiguration{}
	if err := g.checker.decode(body, m); err != nil {
		return nil, err
	}
	return g.newRouteConfig(m)
}

func (g *Gateway) newRouteConfig(m *routev3.RouteConfiguration) (*routeConfig, error) {
	rc := &routeConfig{name: m.GetName()}
	if m.GetVhostHeader() != "" {
		rc.vhostHeader = headerName(m.GetVhostHeader())
	}
	if v := m.GetVhds(); v != nil && v.GetConfigSource().GetAds() == nil {
		return nil, fmt.Errorf("vhds: only ads is supported as config_source")
	}
	var err error
	if rc.perFilter, err = g.newPerFilters(m.GetTypedPerFilterConfig()); err != nil {
		return nil, err
	}
	if rc.onRequest, err = newHeaderOptions(m.GetRequestHeadersToRemove(), m.GetRequestHeadersToAdd()); err != nil {
		return nil, fmt.Errorf("request headers: %w", err)
	}
	if rc.onResponse, err = newHeaderOptions(m.GetResponseHeadersToRemove(), m.GetResponseHeadersToAdd()); err != nil {
		return nil, fmt.Errorf("response headers: %w", err)
	}
	for i, vm := range m.GetVirtualHosts() {
		v, err := g.newVirtualHost(vm)
		if err != nil {
			return nil, fmt.Errorf("virtual_hosts[%d] %q: %w", i, vm.GetName(), err)
		}
		rc.inline = append(rc.inline, v)
	}
	return rc, nil
}
