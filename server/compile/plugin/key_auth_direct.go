package plugin

import (
	"fmt"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

const (
	// keyHashFilter is the ECDS resource that writes the number of a key's shard into shardHeader.
	keyHashFilter = "key-hash"
	shardHeader   = wire.PrivateHeaderPrefix + "shard"
)

// WithKeyShards is KeyFilter, or its global variant, in the filter chains of a group with many keys: it hands a
// request to the shard of its key.
//
// Half of such a filter's bytes are the hash predicates, and every connection manager has both filters. So the global
// one, which fewer groups use, leaves the hashing to keyHashFilter, at the cost of further steps for each request.
func WithKeyShards(name string) ChainFilter {
	chooser := byHash(0, keyShards, keyBlock, keyFrom, toShard)
	if name != KeyFilter {
		chooser = &matcherv3.Matcher{OnNoMatch: inSequence(
			choosing(&matcherv3.Matcher{OnNoMatch: execute(discovered(keyHashFilter, &matchingv3.ExtensionWithMatcher{}))}),
			choosing(byShardHeader()),
			mutating(removal(shardHeader)),
		)}
	}
	return ChainFilter{Name: name, Config: packed(guarding(chooser, " "))}
}

// keyFrom is shardFrom for a chain's own key-source, which writes every credential into keyHeader.
func keyFrom(shard int) *predicate { return hashFrom(keyHeader, uint32(shard), keyShards) }

// keyHasher is the configuration of keyHashFilter, nil without shards.
func keyHasher(used bool) proto.Message {
	if !used {
		return nil
	}
	return choosing(byHash(0, keyShards, keyBlock, keyFrom, func(shard byte) *matcherv3.Matcher_OnMatch {
		return inPlace(packed(mutating(addition(shardHeader, shardNumber(shard), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))))
	}))
}

// byShardHeader hands a request to the shard that shardHeader names, and refuses it otherwise.
func byShardHeader() *matcherv3.Matcher {
	shards := map[string]*matcherv3.Matcher_OnMatch{}
	for shard := range byte(keyShards) {
		shards[shardNumber(shard)] = toShard(shard)
	}
	return &matcherv3.Matcher{
		MatcherType: &matcherv3.Matcher_MatcherTree_{MatcherTree: &matcherv3.Matcher_MatcherTree{
			Input:    headerInput(shardHeader),
			TreeType: &matcherv3.Matcher_MatcherTree_ExactMatchMap{ExactMatchMap: &matcherv3.Matcher_MatcherTree_MatchMap{Map: shards}},
		}},
		OnNoMatch: refuse(),
	}
}

func shardNumber(shard byte) string { return fmt.Sprintf("%02x", shard) }

func mutating(m *mutationrulesv3.HeaderMutation) proto.Message {
	return &headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{RequestMutations: []*mutationrulesv3.HeaderMutation{m}}}
}

// inSequence hands requests to each of the filters in turn.
func inSequence(filters ...proto.Message) *matcherv3.Matcher_OnMatch {
	sequence := &compositev3.FilterChainConfiguration{}
	for _, f := range filters {
		sequence.TypedConfig = append(sequence.TypedConfig, &corev3.TypedExtensionConfig{Name: KeyFilter, TypedConfig: packed(f)})
	}
	return execute(&compositev3.ExecuteFilterAction{FilterChain: sequence})
}
