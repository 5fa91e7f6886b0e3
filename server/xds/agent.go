package xds

import (
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// needsSeparateSSLs reports whether an agent keeps its Envoy away from the internal listener. The version
// comes with each stream, so the form follows upgrades and downgrades.
func needsSeparateSSLs(n *corev3.Node) bool {
	return node.KeepsRefusedUploads(agentOf(n)) && !n.GetMetadata().GetFields()[wire.MetadataSharedSSLs].GetBoolValue()
}

// envoyWarnings returns Stream.Warnings for a client, nil if it can have none.
func envoyWarnings(n *corev3.Node, c session.Client, feed Feed) func() []string {
	alone := c.Family == session.Envoy && !n.GetMetadata().GetFields()[wire.MetadataAgent].GetBoolValue()
	exposed := c.View.InternalTLS && node.KeepsRefusedUploads(c.Agent)
	if !alone && !exposed {
		return nil
	}
	return func() (warnings []string) {
		s := feed.Current()
		if exposed && s != nil {
			if https, found := s.Set(wire.ListenerType, snapshot.View{}).Get(compile.ListenerHTTPS); found && compile.SharesTLS(https.Body) {
				warnings = append(warnings, node.ExposedToUploads)
			}
		}
		if alone {
			warnings = append(warnings, needAgent(s)...)
		}
		return warnings
	}
}

// maxNamed bounds the objects in the warning of needAgent.
const maxNamed = 20

// needAgent returns the warning for an Envoy without an agent, if any object needs one.
func needAgent(s *snapshot.Snapshot) []string {
	if s == nil {
		return nil
	}
	var named []string
	for r := range s.Set(wire.SecretType, snapshot.View{}).Under(wire.ExtensionSecrets) {
		if strings.HasPrefix(r.Name, wire.ExtensionSecrets+wire.ConsumerLimit+"/") {
			continue // local limits have these, too
		}
		if len(named) == maxNamed {
			named = append(named, "and more")
			break
		}
		plugin, object, _ := strings.Cut(strings.TrimPrefix(r.Name, wire.ExtensionSecrets), "/")
		if len(r.Origins) > 0 { // a relay knows none
			object = r.Origins[0].String()
		}
		named = append(named, plugin+" on "+object)
	}
	if named == nil {
		return nil
	}
	return []string{"no agent runs " + strings.Join(named, ", ") + "; see docs/operate/agent-plugins.md"}
}
