package compile

import (
	"bytes"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// proxyPeers returns the listener's metadata under wire.ProxyPeers.
func proxyPeers(settings *musterv1.Settings) *structpb.Struct {
	peers := &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for _, address := range resource.ProxyProtocolPeers(settings) {
		if p, err := plugin.ParseRange(address); err == nil {
			peers.Fields[p.String()] = structpb.NewBoolValue(true)
		}
	}
	return peers
}

// WithOnlyProxyPeers returns an Envoy's listener with a filter that closes the connections of all but its wire.ProxyPeers. Other
// listeners are returned unchanged.
func WithOnlyProxyPeers(body []byte) []byte {
	l := &listenerv3.Listener{}
	if !bytes.Contains(body, []byte(wire.ProxyPeers)) || proto.Unmarshal(body, l) != nil {
		return body
	}
	peers := l.GetMetadata().GetFilterMetadata()[wire.ProxyPeers]
	if peers == nil {
		return body
	}
	allowed := &rbacconfigv3.Policy{Permissions: []*rbacconfigv3.Permission{{Rule: &rbacconfigv3.Permission_Any{Any: true}}}}
	for _, p := range wire.ParseProxyPeers(peers) {
		allowed.Principals = append(allowed.Principals, &rbacconfigv3.Principal{Identifier: &rbacconfigv3.Principal_DirectRemoteIp{
			DirectRemoteIp: &corev3.CidrRange{AddressPrefix: p.Addr().String(), PrefixLen: wrapperspb.UInt32(uint32(p.Bits()))},
		}})
	}
	rules := &rbacconfigv3.RBAC{Action: rbacconfigv3.RBAC_ALLOW}
	if len(allowed.GetPrincipals()) > 0 { // without a policy it allows nobody
		rules.Policies = map[string]*rbacconfigv3.Policy{"peers": allowed}
	}
	filter := &listenerv3.Filter{
		Name:       "proxy-peers",
		ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: packed(&rbacv3.RBAC{StatPrefix: "proxy_peers", Rules: rules})},
	}
	for _, chain := range l.GetFilterChains() {
		chain.Filters = slices.Insert(chain.GetFilters(), 0, filter)
	}
	return marshal(l)
}
