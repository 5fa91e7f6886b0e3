package compile

import (
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	codecv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/upstream_codec/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	httpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
	"github.com/musterhq/muster/wire"
)

// calloutConnect bounds connecting; the plugin bounds the whole request.
const calloutConnect = 10 * time.Second

// callouts compiles the clusters of URLs that plugins have data planes ask. One is there while
// an object needs it.
func (t *txn) callouts() {
	for name := range t.stale {
		if !strings.HasPrefix(name, plugin.CalloutPrefix) {
			continue
		}
		needed := partsAt(t.parts.Root(), "\x00"+name+"\x00")
		if len(needed) == 0 {
			t.drop(Key{wire.ClusterType, name})
			t.drop(Key{wire.EndpointType, name})
			continue
		}
		var origins []resource.Key
		for _, p := range needed {
			origins = append(origins, p.origin)
		}
		resources, _ := clusterOf(name, "", plugin.CalloutUpstream(name, string(needed[0].config)), calloutConnect, plugin.Tuning{}) // no setting of a user's to refuse
		for _, r := range resources {
			r.Origins = origins
			t.put(r)
		}
	}
}

// repairExports completes a cluster whose name has [wire.CollectorPrefix] for Envoys. Envoy copies a client's
// headers into spans and log records as they are, and a strict collector refuses the whole request if one is not UTF-8. Envoy has no
// setting for that, so an upstream filter repairs the request.
func repairExports(cluster *clusterv3.Cluster) {
	options := &httpv3.HttpProtocolOptions{}
	if cluster.GetTypedExtensionProtocolOptions()[httpOptions].UnmarshalTo(options) != nil {
		return // a raw resource
	}
	script := &luav3.Lua{DefaultSourceCode: inline(plugin.CollectorScript)}
	options.HttpFilters = []*hcmv3.HttpFilter{
		{Name: "muster.collector", ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(script)}},
		{Name: "envoy.filters.http.upstream_codec", ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: packed(&codecv3.UpstreamCodec{})}},
	}
	cluster.TypedExtensionProtocolOptions[httpOptions] = packed(options)
}

// filterSecrets compiles the secrets that filters discover.
func (t *txn) filterSecrets() {
	for name := range t.stale {
		if !strings.HasPrefix(name, plugin.SecretPrefix) {
			continue
		}
		key := Key{wire.SecretType, name}
		parts := partsAt(t.parts.Root(), "\x00"+name+"\x00")
		if len(parts) == 0 {
			t.drop(key)
			continue
		}
		origins := []resource.Key{parts[0].origin}
		if origins[0] == globalProgram() {
			origins = t.rulesWithCode()
		}
		t.put(Resource{Key: key, Body: marshal(genericSecret(name, parts[0].config)), Origins: origins})
	}
}

func genericSecret(name string, content []byte) *tlsv3.Secret {
	return &tlsv3.Secret{Name: name, Type: &tlsv3.Secret_GenericSecret{GenericSecret: &tlsv3.GenericSecret{Secret: inline(string(content))}}}
}
