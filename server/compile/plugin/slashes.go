package plugin

import (
	"crypto/sha256"
	_ "embed" // the scripts
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// This file has the filter and the plugins' part of the setting keep_escaped_slashes: see wire.SlashesScript.

var (
	//go:embed slashes.lua
	slashesScript string // begins with wire.SlashesScript
	//go:embed envoy/slashes.lua
	envoysSlashesScript string
	//go:embed forward_auth_readings.lua
	forwardAuthReadings string
)

// KeepsSlashes is [resource.KeepsSlashes] for the set's group.
func (s *Plugins) KeepsSlashes() bool {
	if s == nil || s.lookup == nil {
		return resource.KeepsSlashes(nil)
	}
	return resource.KeepsSlashes(s.lookup(resource.SettingsKey()).GetSettings())
}

// SlashesFilter returns the configuration of wire.SlashesFilter. Its script stands in the route configuration, so that
// filter chains share its Lua states. Without the script, as on a connection that drains after the setting was switched off,
// it responds with 403.
func SlashesFilter() proto.Message {
	const runsForThePath = 2
	readings := wire.ReadingHeaders()
	runs := slices.Repeat([]proto.Message{scripted()}, len(readings[:])+runsForThePath)
	unchecked := denyRules(map[string]*rbacconfigv3.Policy{
		"403:script_missing:" + wire.SlashesFilter: anyClient(except(headerMissing(wire.SlashesHeader))),
	})
	return choosingBy(wire.SlashesHeader, "1", inSequence(append(runs, unchecked)...))
}

// CheckSlashes adds wire.SlashesScript to the typed_per_filter_config of the route configuration, and has forward-auth
// ask about the readings. It returns the private headers of the script.
func CheckSlashes(perFilter map[string]*anypb.Any) []string {
	replaceScripts(perFilter, map[string]string{forwardAuthScript: forwardAuthScript + forwardAuthReadings})
	perFilter[wire.SlashesFilter] = packed(script(slashesScript, nil))
	readings := wire.ReadingHeaders()
	return append(readings[:], wire.SlashesHeader, wire.NormalPathHeader)
}

// FiltersDigest returns the wire.FiltersKey of a route with a typed_per_filter_config.
func FiltersDigest(perFilter map[string]*anypb.Any) string {
	var sum uint64 // which does not depend on the order
	for name, config := range perFilter {
		if config.MessageIs((*routev3.FilterConfig)(nil)) { // it may disable the filter
			name += string(config.GetValue())
		}
		sum += xxhash.Sum64String(name)
	}
	return strconv.FormatUint(sum, 36)
}

// targetHeaders returns the headers with a path and query that a guard must judge.
func (o *Output) targetHeaders() []string {
	headers := []string{":path"}
	if o.set.KeepsSlashes() {
		readings := wire.ReadingHeaders()
		headers = append(headers, readings[:]...)
	}
	return headers
}

// JudgedAs notes that a guard can tell the route, or its service, from others that have the same plugins.
func (o *Output) JudgedAs(object resource.Key) { o.identities = append(o.identities, object.String()) }

// GuardsDigest is equal for routes whose plugins admit the same requests. Limits count by their configuration,
// although each route may have its own counter.
func (o *Output) GuardsDigest() string {
	var guards []string
	for _, c := range o.configs {
		if !c.Disabled() && restricts(c) {
			guards = append(guards, fmt.Sprintf("%s %s %x", c.Name, c.Part, packed(c.Config).GetValue()))
		}
	}
	guards = append(guards, o.identities...)
	if len(guards) == 0 {
		return "none" // short, because every route has a digest
	}
	slices.Sort(guards)
	digest := sha256.Sum256([]byte(strings.Join(slices.Compact(guards), "\n")))
	return hex.EncodeToString(digest[:16])
}

// restricts reports whether a client could gain something by avoiding a plugin.
func restricts(c Configured) bool {
	switch c.Name {
	case "client-control":
		return true
	case "response-rewrite": // it may be there to hide something
		fields := c.Config.GetFields()
		return fields["filters"] != nil || fields["body"] != nil
	}
	return catalog.IsGuard(c.Name) || catalog.PluginNamed(c.Name).Is(catalog.Limits)
}
