package plugin

import (
	"slices"
	"strconv"
	"strings"

	matcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	envoymatcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// A consumer's plugins apply on every route, in place of the route's own of the same name. The filter
// consumer-headers writes private headers that name the consumer's configurations, and these composites
// choose by them. So the consumers of a group share one configuration, and one counter.
const (
	ownRestrictions = ownPrefix + "restrictions"
	ownBodyLimit    = ownPrefix + BodyLimit
	ownBodyLength   = ownPrefix + BodyLength
	ownLimitCount   = ownPrefix + "limit-count"
	ownLimitReq     = ownPrefix + "limit-req"

	ownPrefix = "own-"
)

// replaceable are the restrictions that a consumer can have.
var replaceable = []string{"consumer-restriction", "ip-restriction", "referer-restriction", "ua-restriction"}

// ownPlugins collects what the plugins of a consumer do with its requests.
type ownPlugins struct {
	headers  []*mutationrulesv3.HeaderMutation
	policies map[string]*rbacconfigv3.Policy
	// restrictions lists the plugins behind the policies, each as PLUGIN=OWNER.
	restrictions []string
}

func (c Config) ofConsumer() bool {
	return c.where == resource.WhereConsumer || c.where == resource.WhereConsumerGroup
}

// onConsumers lets consumers and consumer groups have the plugin as routes have it.
func (s Schemas) onConsumers() Schemas {
	s[resource.WhereConsumer], s[resource.WhereConsumerGroup] = s[resource.WhereRoute], s[resource.WhereRoute]
	return s
}

// forConsumers lets consumers and consumer groups have a restriction.
func forConsumers(p Plugin) Plugin {
	p.Text += "\n\nOn a consumer or a consumer group the plugin applies to their requests to all routes, and replaces the routes' own."
	p.Schemas = p.Schemas.onConsumers()
	p.Identify = func(out *Output, _ string, config Config) {
		out.own.restrictions = append(out.own.restrictions, p.Name+"="+out.owner.String())
		p.Compile(out, config)
	}
	return p
}

// ownHeader is the header by which a composite chooses.
func ownHeader(filter string) string {
	return wire.OwnLimitHeader + strings.TrimPrefix(filter, ownPrefix)
}

// ownFilter is a composite that is on for all routes while a consumer needs it.
func ownFilter(name string) Filter {
	return Filter{Name: name, Common: switchedOn(), own: ownHeader(name)}
}

// ownShared is its resource. other sees the requests for which it has no configuration.
func ownShared(name string, other *rbacv3.RBAC) Shared {
	return Shared{Name: name, Config: func(bool) proto.Message { return choosing(&matcherv3.Matcher{OnNoMatch: inPlace(packed(other))}) }}
}

// unknownRestrictions refuses a consumer whose restrictions have not arrived: routes no longer apply theirs.
func unknownRestrictions() *rbacv3.RBAC {
	return denyRoute("403:unknown", anyClient(except(headerMissing(ownHeader(ownRestrictions))))).GetRbac()
}

// replacedByConsumer matches the requests of consumers that have a restriction.
func replacedByConsumer(plugin string) *rbacconfigv3.Permission {
	return headerIs(ownHeader(ownRestrictions), &envoymatcherv3.StringMatcher{MatchPattern: &envoymatcherv3.StringMatcher_Contains{Contains: plugin + "="}})
}

// selectOwn has a composite choose the configuration with a name for the consumer's requests.
func (o *Output) selectOwn(filter, name string) {
	o.own.headers = append(o.own.headers, addition(ownHeader(filter), strings.ReplaceAll(name, "%", "%%"), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
}

// ownPart adds a configuration to a composite of a plugin. Equal names must mean equal configurations.
func ownPart(plugin, filter, name string, config *matcherv3.Matcher_OnMatch) Part {
	return Part{Plugin: plugin, Name: filter, Unique: name, Config: packed(choosingBy(ownHeader(filter), name, config)).Value}
}

// finishConsumer adds the parts for what the consumer's plugins have collected. A group has none: it is
// compiled with each of its consumers.
func (o *Output) finishConsumer(username string) {
	if username == "" {
		return
	}
	if len(o.own.restrictions) > 0 {
		slices.Sort(o.own.restrictions)
		name := strings.Join(o.own.restrictions, ";")
		o.selectOwn(ownRestrictions, name)
		o.join(ownPart("ip-restriction", ownRestrictions, name, inPlace(packed(denyRules(o.own.policies)))))
	}
	if len(o.own.headers) > 0 {
		change := &headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{RequestMutations: o.own.headers}}
		o.join(forConsumer(username, inPlace(packed(change))))
	}
}

// compileOwnBodyLimit is client-control for a consumer. Envoy's buffer filter enforces the limit. WebSockets
// and bodies with a small enough Content-Length pass it by.
func compileOwnBodyLimit(out *Output, _ string, config Config) {
	most := maxBodySize(config)
	if most == 0 {
		return
	}
	small := single(&singlePredicate{Input: headerInput("content-length"), Matcher: &matcherv3.Matcher_MatcherList_Predicate_SinglePredicate_ValueMatch{
		ValueMatch: &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_SafeRegex{SafeRegex: &matcherv3.RegexMatcher{
			EngineType: &matcherv3.RegexMatcher_GoogleRe2{GoogleRe2: &matcherv3.RegexMatcher_GoogleRE2{}}, Regex: AtMost(most),
		}}},
	}})
	pass, buffer := inPlace(packed(&rbacv3.RBAC{})), inPlace(packed(&bufferv3.Buffer{MaxRequestBytes: wrapperspb.UInt32(most)}))
	choice := &matcherv3.Matcher{
		MatcherType: &matcherv3.Matcher_MatcherList_{MatcherList: &matcherv3.Matcher_MatcherList{Matchers: []*matcherv3.Matcher_MatcherList_FieldMatcher{{
			Predicate: small, OnMatch: pass,
		}, {
			Predicate: either(hashFrom("content-length", 0, 1), hashFrom(wire.ChunkedHeader, 0, 1)), OnMatch: buffer,
		}, {
			Predicate: hashFrom("upgrade", 0, 1), OnMatch: pass,
		}}}},
		OnNoMatch: buffer,
	}
	name := strconv.FormatUint(uint64(most), 10)
	out.selectOwn(ownBodyLimit, name)
	out.add(ownPart(BodyLimit, ownBodyLimit, name, &matcherv3.Matcher_OnMatch{OnMatch: &matcherv3.Matcher_OnMatch_Matcher{Matcher: choice}}))
	out.selectOwn(ownBodyLength, name)
	out.add(ownPart(BodyLimit, ownBodyLength, name, inPlace(packed(longerThan(most).GetRbac()))))
}

// Beside returns what else the route configuration needs while it has the filter's Common configuration.
func (f *Filter) Beside() *Output {
	out := &Output{object: resource.Key{Kind: musterv1.Kind_KIND_GLOBAL_RULE}}
	if f.own != "" {
		out.PrivateHeaders = []string{f.own}
	}
	if f.with != "" {
		out.configure(f.with, switchedOn())
	}
	if f.required {
		out.confirmScript(f.Name)
	}
	if f.Name == ownLimitCount || f.Name == ownLimitReq {
		for i := range maxKeyHeaders {
			out.PrivateHeaders = append(out.PrivateHeaders, f.own+"-"+strconv.Itoa(i))
		}
	}
	switch f.Name {
	case ownRestrictions:
		out.refuseWithout(FilterKey(f.Name), ".+")
	case consumerLimitsFilter, ownLimitReq:
		out.noteClient()
	}
	return out
}
