package plugin

import (
	"strings"

	"github.com/cespare/xxhash/v2"
	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	matchingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/matching/v3"
	apikeyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/api_key_auth/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	hashingv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/input_matchers/consistent_hashing/v3"
	envoymatcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// keyShards is how many filters the API keys of a group are spread over, so that a
// changed key costs a shard. The number is fixed: another would move keys from
// shards that data planes have to some that they do not have yet.
const (
	keyShards = 64
	// keyBlock is how many shards one step of the search covers.
	keyBlock = 8
)

// KeyShard returns the name of a key's shard. Envoy hashes the key behind `Bearer `.
func KeyShard(key string) string { return shardName(byte(xxhash.Sum64String(bearer+key) % keyShards)) }

// IsKeyShard reports whether a name is that of a shard.
func IsKeyShard(name string) bool { return strings.HasPrefix(name, wire.KeyShardPrefix) }

const (
	// KeyFilter checks API keys.
	KeyFilter = wire.KeyFilter
	// FewKeys is the ECDS resource behind WithFewKeys.
	FewKeys = "few-keys"
)

// WithFewKeys is KeyFilter, or its global variant, in the filter chains of a group with few keys.
func WithFewKeys(name string) ChainFilter {
	return ChainFilter{Name: name, Config: packed(choosing(&matcherv3.Matcher{OnNoMatch: execute(discovered(FewKeys, &matchingv3.ExtensionWithMatcher{}))}))}
}

func shardName(shard byte) string { return wire.KeyShardPrefix + shardNumber(shard) }

// keyShard is a shard's configuration without credentials, which are appended to its
// encoding.
func keyShard() *apikeyv3.ApiKeyAuth {
	return &apikeyv3.ApiKeyAuth{
		KeySources: []*apikeyv3.KeySource{{Header: keyHeader}, {Header: plainHeader}},
		// What is hidden are the private headers.
		Forwarding: &apikeyv3.Forwarding{Header: ConsumerHeader, HideCredentials: true},
	}
}

// keyResources are the two filters, the shards and keyHashFilter. Only draining chains of releases before 0.6
// use the filters. They must not change, because Envoy can crash if an upgrade replaces them.
func keyResources() []Shared {
	// The global one chooses also while no global rule switches it on: a rule that
	// comes or goes then changes routes alone. If it changed the filter as well, the
	// two would arrive one after the other, and keys be refused in between.
	filter := func(used bool) proto.Message {
		if used {
			return keyChooser()
		}
		return keyRefuser()
	}
	all := []Shared{{Name: "key-auth", Config: filter, Few: HoldingKeys}, {Name: GlobalPrefix + "key-auth", Config: filter, Few: HoldingKeys}}
	for shard := range byte(keyShards) {
		all = append(all, Shared{Name: shardName(shard), Config: func(used bool) proto.Message {
			if used {
				return keyShard()
			}
			return nil
		}})
	}
	return append(all, Shared{Name: keyHashFilter, Config: keyHasher})
}

// keyChooser is WithKeyShards as an ECDS resource, for those chains.
// It refuses every key that begins with a space, because an
// Envoy can crash if this resource changes at an upgrade.
func keyChooser() proto.Message {
	return guarding(byHash(0, keyShards, keyBlock, shardFrom, toShard), " ")
}

// HoldingKeys is the key-auth filter of a group with few keys, which it holds itself.
func HoldingKeys(credentials []byte) proto.Message {
	all := packed(keyShard())
	all.Value = append(all.Value, credentials...)
	return guarding(&matcherv3.Matcher{OnNoMatch: inPlace(all)}, reservedPrefixes()...)
}

// guarding refuses requests with a key that only the gateway may write.
func guarding(next *matcherv3.Matcher, reserved ...string) proto.Message {
	var forged []*predicate
	for _, prefix := range reserved {
		forged = append(forged, prefixed(plainHeader, prefix))
	}
	forged = append(forged, prefixed(keyHeader, " ")) // as listeners of earlier versions have it
	return choosing(&matcherv3.Matcher{
		MatcherType: &matcherv3.Matcher_MatcherList_{MatcherList: &matcherv3.Matcher_MatcherList{Matchers: []*matcherv3.Matcher_MatcherList_FieldMatcher{{
			Predicate: either(forged...),
			OnMatch:   refuse(),
		}}}},
		OnNoMatch: &matcherv3.Matcher_OnMatch{OnMatch: &matcherv3.Matcher_OnMatch_Matcher{Matcher: next}},
	})
}

// keyRefuser is the key-auth filter of a group without keys.
func keyRefuser() proto.Message {
	return choosing(&matcherv3.Matcher{OnNoMatch: refuse()})
}

// refuse is a shard without keys.
func refuse() *matcherv3.Matcher_OnMatch { return inPlace(packed(keyShard())) }

// inPlace hands requests to a filter that stands in the matcher.
func inPlace(config *anypb.Any) *matcherv3.Matcher_OnMatch {
	return execute(&compositev3.ExecuteFilterAction{TypedConfig: &corev3.TypedExtensionConfig{Name: "key-auth", TypedConfig: config}})
}

func choosing(m *matcherv3.Matcher) proto.Message {
	return &matchingv3.ExtensionWithMatcher{
		ExtensionConfig: &corev3.TypedExtensionConfig{Name: "composite", TypedConfig: packed(&compositev3.Composite{})},
		XdsMatcher:      m,
	}
}

// byHash finds the shard among those from first on, in steps. from matches the keys of a shard and of the later ones, and
// found is the action for a shard.
func byHash(first, shards, step int, from func(shard int) *predicate, found func(shard byte) *matcherv3.Matcher_OnMatch) *matcherv3.Matcher {
	next := func(at int) *matcherv3.Matcher_OnMatch {
		if step == 1 {
			return found(byte(at))
		}
		return &matcherv3.Matcher_OnMatch{OnMatch: &matcherv3.Matcher_OnMatch_Matcher{Matcher: byHash(at, step, 1, from, found)}}
	}
	list := &matcherv3.Matcher_MatcherList{}
	for at := first + shards - step; at > first; at -= step {
		list.Matchers = append(list.Matchers, &matcherv3.Matcher_MatcherList_FieldMatcher{Predicate: from(at), OnMatch: next(at)})
	}
	return &matcherv3.Matcher{
		MatcherType: &matcherv3.Matcher_MatcherList_{MatcherList: list},
		// A request without a key comes here, too: the shard refuses it.
		OnNoMatch: next(first),
	}
}

type (
	predicate       = matcherv3.Matcher_MatcherList_Predicate
	predicates      = matcherv3.Matcher_MatcherList_Predicate_PredicateList
	singlePredicate = matcherv3.Matcher_MatcherList_Predicate_SinglePredicate
)

// shardFrom matches requests whose key is of the shard or a later one: by the header
// in which the key stands behind `Bearer ` once. Since key-source writes it behind that
// in any case, the first is enough; connections of earlier listeners need the other.
func shardFrom(at int) *predicate {
	both := func(a, b *predicate) *predicate {
		return &predicate{MatchType: &matcherv3.Matcher_MatcherList_Predicate_AndMatcher{AndMatcher: &predicates{Predicate: []*predicate{a, b}}}}
	}
	hashed := func(header string) *predicate { return hashFrom(header, uint32(at), keyShards) }
	behind := prefixed(keyHeader, bearer)
	plain := &predicate{MatchType: &matcherv3.Matcher_MatcherList_Predicate_NotMatcher{NotMatcher: behind}}
	return either(both(behind, hashed(keyHeader)), both(plain, hashed(plainHeader)))
}

// hashFrom matches requests that have a header with such a hash.
func hashFrom(header string, threshold, modulo uint32) *predicate {
	return single(&singlePredicate{Input: headerInput(header), Matcher: &matcherv3.Matcher_MatcherList_Predicate_SinglePredicate_CustomMatch{
		CustomMatch: &xdscorev3.TypedExtensionConfig{Name: "h", TypedConfig: packed(&hashingv3.ConsistentHashing{Threshold: threshold, Modulo: modulo})},
	}})
}

func single(p *singlePredicate) *predicate {
	return &predicate{MatchType: &matcherv3.Matcher_MatcherList_Predicate_SinglePredicate_{SinglePredicate: p}}
}

func either(all ...*predicate) *predicate {
	return &predicate{MatchType: &matcherv3.Matcher_MatcherList_Predicate_OrMatcher{OrMatcher: &predicates{Predicate: all}}}
}

// prefixed matches requests whose header begins so.
func prefixed(header, prefix string) *predicate {
	return single(&singlePredicate{Input: headerInput(header), Matcher: &matcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{
		ValueMatch: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: prefix}},
	}})
}

func execute(a *compositev3.ExecuteFilterAction) *matcherv3.Matcher_OnMatch {
	return &matcherv3.Matcher_OnMatch{OnMatch: &matcherv3.Matcher_OnMatch_Action{Action: &xdscorev3.TypedExtensionConfig{Name: "a", TypedConfig: packed(a)}}}
}

func headerInput(name string) *xdscorev3.TypedExtensionConfig {
	return &xdscorev3.TypedExtensionConfig{Name: "i", TypedConfig: packed(&envoymatcherv3.HttpRequestHeaderMatchInput{HeaderName: name})}
}

func toShard(shard byte) *matcherv3.Matcher_OnMatch { return execute(shardAction(shard)) }

func shardAction(shard byte) *compositev3.ExecuteFilterAction {
	return discovered(shardName(shard), &apikeyv3.ApiKeyAuth{})
}

// discovered hands requests to a filter of some type that comes by ECDS.
func discovered(name string, kind proto.Message) *compositev3.ExecuteFilterAction {
	return &compositev3.ExecuteFilterAction{DynamicConfig: &compositev3.DynamicConfig{
		Name: name,
		ConfigDiscovery: &corev3.ExtensionConfigSource{
			ConfigSource: &corev3.ConfigSource{
				ConfigSourceSpecifier: &corev3.ConfigSource_Ads{Ads: &corev3.AggregatedConfigSource{}},
				ResourceApiVersion:    corev3.ApiVersion_V3,
			},
			TypeUrls: []string{packed(kind).TypeUrl},
		},
	}}
}
