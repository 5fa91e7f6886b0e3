package xds

import (
	"strings"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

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
