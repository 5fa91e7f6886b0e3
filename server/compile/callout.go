package compile

import (
	"strings"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"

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
