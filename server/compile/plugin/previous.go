package plugin

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	setmetadatav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/set_metadata/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// Release 0.7 compiles other forms for groups that have not been raised. Relays and Envoys still have those
// during the upgrade.
const _ = uint(8 - release.Current)

// UseCurrentScripts replaces the scripts that 0.7 compiles for its oldest groups, which lack security fixes, in a
// typed_per_filter_config.
func UseCurrentScripts(perFilter map[string]*anypb.Any) {
	byDigest := map[string]string{
		"e5e8ecef786e918c2da931f5a52fd65639809e520a8259ec3240735d635b5439": csrfSource(),
		"934190247b2a8fd998b7b96ea71195c7b48c21dd87637d523167b196d711d6c5": forwardAuthScript,
		"4e0f906270da91166de2afc0f37672996c6da5376151b6e817bb5b974cf2e3fc": tokenSource(),
		"c636c0fb36c2ad617cd82b496543766956b813da39e50b16bb5129bc20e01f59": signatureSource(),
		"79fff0ff8d23a7c05821087bd7a370cd07e0ba4f18ffaab0f48385b93ca6eb83": responsesScript,
	}
	current := map[string]string{}
	for _, config := range perFilter {
		if lua := (&luav3.LuaPerRoute{}); config.UnmarshalTo(lua) == nil {
			old := lua.GetSourceCode().GetInlineString()
			if text, known := byDigest[fmt.Sprintf("%x", sha256.Sum256([]byte(old)))]; known {
				current[old] = text
			}
		}
	}
	replaceScripts(perFilter, current)
}

// UnshardedLimits returns limitFilters and [wire.AllLimits], by name, with the limits of the given shards or limitFilters.
func UnshardedLimits(shards []*anypb.Any) map[string]proto.Message {
	var configs []*anypb.Any
	for _, shard := range shards {
		composite, action := &matchingv3.ExtensionWithMatcher{}, &compositev3.ExecuteFilterAction{}
		if !shard.MessageIs(composite) {
			configs = append(configs, shard)
		} else if shard.UnmarshalTo(composite) == nil && composite.GetXdsMatcher().GetOnNoMatch().GetAction().GetTypedConfig().UnmarshalTo(action) == nil {
			for _, f := range action.GetFilterChain().GetTypedConfig() {
				configs = append(configs, f.GetTypedConfig())
			}
		}
	}
	all, sections := map[string]proto.Message{}, make([][]byte, len(limitFilters))
	for i, filter := range limitFilters {
		base := packed(rateLimitOf(filter)).Value
		var found [][]byte
		for _, config := range configs {
			if descriptors, is := bytes.CutPrefix(config.GetValue(), base); is {
				found = append(found, descriptors)
			}
		}
		sections[i] = slices.Concat(found...)
		all[filter] = limitsWith(filter, sections[i])
	}
	note := &setmetadatav3.Config{Metadata: []*setmetadatav3.Metadata{{
		MetadataNamespace: countedNamespace, Value: &structpb.Struct{Fields: map[string]*structpb.Value{countedKey: structpb.NewStringValue("1")}},
	}}}
	all[wire.AllLimits] = limitSequence(sections, &corev3.TypedExtensionConfig{Name: countedKey, TypedConfig: packed(note)})
	return all
}

// BraceFaults returns the [Plugins.Faults] of the fields in which braces hold more than letters, digits and underscores.
// Release 0.7 took those for text.
func (s *Plugins) BraceFaults(plugin string, where resource.Where, config *structpb.Struct) resource.Problems {
	p := s.byName[plugin]
	if p == nil || (p.variables == nil && p.templates == nil) {
		return nil
	}
	var paths []string
	eachString("", structpb.NewStructValue(config), func(path, text string) {
		if slices.ContainsFunc(catalog.References(text), func(name string) bool { return strings.ContainsAny(name, "$.-") }) {
			paths = append(paths, path)
		}
	})
	if paths == nil {
		return nil
	}
	faults, _ := s.Faults(plugin, where, config).Warnings()
	return slices.DeleteFunc(faults, func(p resource.Problem) bool { return !slices.Contains(paths, p.Path) })
}
