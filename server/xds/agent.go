package xds

import (
	"path"
	"slices"
	"strings"
	"sync/atomic"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/manual"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// envoyWarnings returns Stream.Warnings for a client, nil if it can have none.
func envoyWarnings(n *corev3.Node, c session.Client, feed Feed, paced *atomic.Bool) func() []string {
	if c.Family != session.Envoy {
		return nil
	}
	alone := !n.GetMetadata().GetFields()[wire.MetadataAgent].GetBoolValue()
	return func() (warnings []string) {
		s := feed.Current()
		if s == nil {
			return nil
		}
		if paced.Load() {
			warnings = append(warnings, node.PacedCertificates)
		}
		if alone {
			warnings = slices.Concat(warnings, needAgent(s), countedInBuckets(s))
		}
		return append(warnings, needGateway(s)...)
	}
}

// needAgent returns the warning for an Envoy without an agent, if any object needs one.
func needAgent(s *snapshot.Snapshot) []string {
	named := listSecrets(s, wire.ExtensionSecrets, func(name string, origins []resource.Key) string {
		plugin, object, _ := strings.Cut(name, "/")
		switch {
		case plugin == wire.ConsumerLimit, plugin == codeconfig.Sources, strings.HasPrefix(object, wire.WindowsID):
			return "" // local limits and unused code have these, too
		case plugin == codeconfig.Programs:
			plugin = "Lua code"
		case plugin == discovery.Plugin:
			object = path.Dir(object) // a hash follows the cluster's name
		}
		if len(origins) > 0 { // a relay knows none
			object = origins[0].String()
		}
		return plugin + " on " + object
	})
	if named == "" {
		return nil
	}
	return []string{"no agent runs " + named + "; see " + manual.URL("docs/operate/agent-plugins.md")}
}

// countedInBuckets returns the warning for an Envoy without an agent, if any limit has fixed windows.
func countedInBuckets(s *snapshot.Snapshot) []string {
	named := listSecrets(s, wire.ExtensionSecrets+wire.LimitFilter+"/"+wire.WindowsID, func(object string, _ []resource.Key) string { return object })
	if named == "" {
		return nil
	}
	return []string{"without an agent, each listener admits up to twice the limit-count of " + named + "; see " + manual.URL("docs/reference/rate-limits.md")}
}

// needGateway returns the warning for an Envoy, if any object forwards original paths.
func needGateway(s *snapshot.Snapshot) []string {
	named := listSecrets(s, wire.OriginalPathSecrets, func(object string, _ []resource.Key) string { return object })
	if named == "" {
		return nil
	}
	return []string{"responds with 503 for " + named + ": only the embedded gateway supports use_real_request_uri_unsafe; see " + manual.URL("docs/traffic/applications.md")}
}

// maxNamed bounds the objects in a warning.
const maxNamed = 20

// listSecrets lists the secrets with a prefix. describe gets the rest of a name, and returns "" to omit the secret.
func listSecrets(s *snapshot.Snapshot, prefix string, describe func(name string, origins []resource.Key) string) string {
	var named []string
	for r := range s.Set(wire.SecretType, snapshot.View{}).Under(prefix) {
		text := describe(strings.TrimPrefix(r.Name, prefix), r.Origins)
		if text == "" || slices.Contains(named, text) {
			continue
		}
		if len(named) == maxNamed {
			named = append(named, "and more")
			break
		}
		named = append(named, text)
	}
	return strings.Join(named, ", ")
}
