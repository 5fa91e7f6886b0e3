package plugin

import (
	"cmp"
	"strings"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// consumerHeadersFilter holds the proxy-rewrite of all consumers, and chooses by the caller's name. It acts
// on all routes while a consumer has the plugin.
const consumerHeadersFilter = "consumer-headers"

func noConsumerHeaders(bool) proto.Message {
	return choosing(&matcherv3.Matcher{OnNoMatch: inPlace(packed(&headermutationv3.HeaderMutation{}))})
}

// checkConsumerHeaders keeps a consumer from passing for another, to limits and to upstreams.
func checkConsumerHeaders(changes []*mutationrulesv3.HeaderMutation) resource.Problems {
	for _, m := range changes {
		name := cmp.Or(m.GetRemove(), m.GetAppend().GetHeader().GetKey())
		if name == ConsumerHeader || strings.HasPrefix(name, wire.PrivateHeaderPrefix) {
			return problemAt("headers", resource.CodeInvalid, "only the gateway may set "+name, "use another name")
		}
	}
	return nil
}

func compileConsumerHeaders(out *Output, username string, config Config) {
	if username == "" { // a group, which is compiled with each of its consumers
		return
	}
	found := out.requestMutations(config.GetFields()["headers"].GetStructValue())
	out.own.headers = append(out.own.headers, out.keepRealIP(found)...)
}

// customIDHeader tells upstreams a consumer's label custom_id, unless a proxy-rewrite has set the header.
func customIDHeader(id string) *mutationrulesv3.HeaderMutation {
	return addition("x-consumer-custom-id", strings.ReplaceAll(id, "%", "%%"), corev3.HeaderValueOption_ADD_IF_ABSENT)
}

// Refused is the part of a consumer that cannot be served. It responds with 401 to requests that
// get the consumer's name without a credential, through anonymous_consumer.
func Refused(username string) Part { return forConsumer(username, refuse()) }

// forConsumer is the part that sends the requests of a consumer through a filter.
func forConsumer(username string, change *matcherv3.Matcher_OnMatch) Part {
	return Part{Plugin: "proxy-rewrite", Name: consumerHeadersFilter, Config: packed(choosingBy(ConsumerHeader, username, change)).Value}
}

// choosingBy is the part of a composite for requests with one value of a header.
func choosingBy(header, value string, then *matcherv3.Matcher_OnMatch) proto.Message {
	return choosing(&matcherv3.Matcher{MatcherType: &matcherv3.Matcher_MatcherTree_{MatcherTree: &matcherv3.Matcher_MatcherTree{
		Input: headerInput(header),
		TreeType: &matcherv3.Matcher_MatcherTree_ExactMatchMap{ExactMatchMap: &matcherv3.Matcher_MatcherTree_MatchMap{
			Map: map[string]*matcherv3.Matcher_OnMatch{value: then},
		}},
	}}})
}
