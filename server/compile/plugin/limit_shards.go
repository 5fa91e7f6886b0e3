package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	compositev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/composite/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	localratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/wire"
)

// Envoy resets all counters of a filter whose configuration changes. So the local limits of routes are
// spread over shards, each a filter of the chain, and a route enables those that hold its limits.

// limitShards is the number of shards. Each costs every request some 120 instructions, and every filter chain
// 150 bytes. Another number would move limits to shards that routes do not enable yet.
const limitShards = 64

// limitFilters are the names of the rate limit filters, one for each status. A shard has a section for each.
var limitFilters = []string{wire.LimitFilter, wire.LimitFilter + "-429"}

func limitShardName(shard uint64) string { return fmt.Sprintf("%s%02x", wire.LimitShardPrefix, shard) }

// IsLimitShard reports whether a filter is a shard of limits.
func IsLimitShard(name string) bool { return strings.HasPrefix(name, wire.LimitShardPrefix) }

// limitSection is the name of the parts that a filter has in a shard.
func limitSection(filter, shard string) string { return filter + "/" + shard }

// limitResources returns the shards.
func limitResources() []Shared {
	none := limitShard([][]byte{nil, nil})
	empty := func(bool) proto.Message { return none }
	all := make([]Shared, limitShards)
	for i := range all {
		all[i] = Shared{Name: limitShardName(uint64(i)), Config: empty, Join: limitShard}
		for _, filter := range limitFilters {
			all[i].Sections = append(all[i].Sections, limitSection(filter, all[i].Name))
		}
	}
	return append(all, Shared{Name: wire.AllLimits, Config: empty})
}

// limitShard returns a shard with the encoded descriptors of each of limitFilters. Only one with both statuses
// needs a composite.
func limitShard(descriptors [][]byte) proto.Message {
	switch {
	case len(descriptors[1]) == 0:
		return limitsWith(limitFilters[0], descriptors[0])
	case len(descriptors[0]) == 0:
		return limitsWith(limitFilters[1], descriptors[1])
	}
	return limitSequence(descriptors)
}

// limitSequence returns a composite that runs each of limitFilters with its descriptors, and then the other filters.
func limitSequence(descriptors [][]byte, others ...*corev3.TypedExtensionConfig) proto.Message {
	var filters []*corev3.TypedExtensionConfig
	for i, filter := range limitFilters {
		filters = append(filters, &corev3.TypedExtensionConfig{Name: filter, TypedConfig: packed(limitsWith(filter, descriptors[i]))})
	}
	sequence := &compositev3.FilterChainConfiguration{TypedConfig: append(filters, others...)}
	return choosing(&xdsmatcherv3.Matcher{OnNoMatch: execute(&compositev3.ExecuteFilterAction{FilterChain: sequence})})
}

// limitsWith returns a filter whose encoding ends with the descriptors.
func limitsWith(filter string, descriptors []byte) *localratelimitv3.LocalRateLimit {
	limits := rateLimitOf(filter)
	limits.ProtoReflect().SetUnknown(descriptors)
	return limits
}

// The metadata by which [wire.AllLimits] says that it has counted a request.
const countedNamespace, countedKey = "muster.limits", "counted"

// withLimitShards puts the shards before limitFilters. A route that was compiled without shards enables those filters and no shard,
// so they refuse its requests unless [wire.AllLimits] has counted them. Other routes lift the refusal.
func withLimitShards(chain []ChainFilter) []ChainFilter {
	counted := &rbacv3.RBAC{Rules: &rbacconfigv3.RBAC{Policies: map[string]*rbacconfigv3.Policy{
		countedKey: anyClient(noted(countedNamespace, countedKey, &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Exact{Exact: "1"}})),
	}}}
	var first int
	for i, f := range slices.Backward(chain) {
		if slices.Contains(limitFilters, f.Name) {
			chain[i], first = ChainFilter{Name: f.Name, Config: packed(counted)}, i
		}
	}
	var shards []ChainFilter
	for _, s := range limitResources() {
		shards = append(shards, ChainFilter{Name: s.Name, Config: &anypb.Any{TypeUrl: packed(&localratelimitv3.LocalRateLimit{}).TypeUrl}, Discovered: true})
	}
	return slices.Insert(chain, first, shards...)
}

// enableLimit enables the filter that counts a limit, and returns the name of the limit's part. The shard
// depends only on what also names the counter, so no change of a limit's settings moves it.
func (o *Output) enableLimit(c limitCountConfig) string {
	if o.global() {
		o.enable(c.filter(), nil)
		return o.filter(c.filter())
	}
	counter := o.owner.String()
	if c.Group != "" {
		counter = "group/" + c.Group
	}
	shard := limitShardName(xxhash.Sum64String(counter) % limitShards)
	if o.limitShard != "" && o.limitShard != shard {
		o.enable("response-rewrite", oneQuota())
	}
	o.limitShard = shard
	o.enable(shard, nil)
	// In a draining chain without shards this enables the rate limit filter, which ignores the foreign type.
	o.enable(c.filter(), &rbacv3.RBACPerRoute{})
	return limitSection(c.filter(), shard)
}

// oneQuota keeps the X-RateLimit headers of the last filter that has counted a request.
func oneQuota() proto.Message {
	var changes []*mutationrulesv3.HeaderMutation
	for _, m := range withoutQuota {
		changes = append(changes, addition(m.GetRemove(), "%RESP("+m.GetRemove()+")%", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	}
	return &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{ResponseMutations: changes}}
}
