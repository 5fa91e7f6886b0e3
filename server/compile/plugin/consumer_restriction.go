package plugin

import (
	"cmp"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacconfigv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// consumerGroupsFilter finds the caller's consumer group, as consumerLimitsFilter finds whose limit counts.
const (
	consumerGroupsFilter = "consumer-groups"
	consumerGroup        = "consumer-group"
)

// InGroup is what a consumer of a consumer group adds for consumer-restriction.
func InGroup(username, group string) Part {
	return Part{Plugin: "consumer-restriction", Name: consumerGroupsFilter, Config: packed(limitOf(username, group)).Value}
}

// groupIs matches callers of consumer groups.
func groupIs(match *matcherv3.StringMatcher) *rbacconfigv3.Permission {
	return noted("envoy.filters.http.rbac", consumerGroup+"_shadow_effective_policy_id", match)
}

// noted matches requests by a string in their dynamic metadata.
func noted(namespace, key string, match *matcherv3.StringMatcher) *rbacconfigv3.Permission {
	metadata := &matcherv3.MetadataMatcher{
		Filter: namespace,
		Path:   []*matcherv3.MetadataMatcher_PathSegment{{Segment: &matcherv3.MetadataMatcher_PathSegment_Key{Key: key}}},
		Value:  &matcherv3.ValueMatcher{MatchPattern: &matcherv3.ValueMatcher_StringMatch{StringMatch: match}},
	}
	//lint:ignore SA1019 Envoy 1.37 knows no other matcher of metadata
	return &rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Metadata{Metadata: metadata}}
}

// NamedPrefix begins the parts by which consumers' restrictions name a route or service. Its key follows.
// The routes concerned must call Output.Announce.
const NamedPrefix = "named/"

func announcingHeader(kind musterv1.Kind) string {
	return wire.PrivateHeaderPrefix + resource.KindName(kind) + "-id"
}

// Announce tells consumer-restriction the id of the route, or of its service.
func (o *Output) Announce(object resource.Key) {
	o.JudgedAs(object)
	header := announcingHeader(object.Kind)
	o.mutate(requestIDFilter, addition(header, object.ID, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	o.PrivateHeaders = append(o.PrivateHeaders, header)
}

// NoService is the id that a route without a service announces. No object can have it.
const NoService = "(none)"

// announced matches the requests whose route, or service, has one of the ids.
func (o *Output) announced(kind musterv1.Kind, ids []string) *rbacconfigv3.Permission {
	for i := 0; o.own != nil && i < len(ids); i++ {
		o.add(Part{Name: NamedPrefix + resource.Key{Kind: kind, ID: ids[i]}.String()})
	}
	return headerIs(announcingHeader(kind), oneOf(ids))
}

// byObject returns the conditions for a restriction by route or service: that the request has no service,
// and that it has one of some ids. Routes announce only the ids that a restriction asks for.
func (o *Output) byObject(kind musterv1.Kind) (*rbacconfigv3.Permission, func([]string) *rbacconfigv3.Permission) {
	none, id := except(&rbacconfigv3.Permission{Rule: &rbacconfigv3.Permission_Any{Any: true}}), o.route.GetId()
	if kind == musterv1.Kind_KIND_SERVICE {
		none, id = o.announced(kind, []string{NoService}), cmp.Or(o.service.GetId(), NoService)
	}
	if o.own == nil {
		none = anyOf([]*rbacconfigv3.Permission{none, headerMissing(announcingHeader(kind))})
		o.Announce(resource.Key{Kind: kind, ID: id})
	}
	return none, func(ids []string) *rbacconfigv3.Permission { return o.announced(kind, ids) }
}

func consumerRestriction() Plugin {
	return forConsumers(Plugin{
		Name: "consumer-restriction",
		Text: `Allows or denies consumers by name or consumer group, after an authentication plugin such as key-auth.
Rejected consumers get rejected_code; callers without a consumer name, or group, get 401.

With type route_id or service_id the lists name routes or services. That is for the plugin on a consumer or a
consumer group. With service_id, requests to a route without a service get 401.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      key-auth: {}
      consumer-restriction: {whitelist: [alice]}
    routes:
      - {name: orders, uris: [/orders/*]}
consumers:
  - username: alice
    credentials:
      - {name: main, type: key-auth, config: {key: a-long-random-text}}`,
		Position: accessAt(40),
		Inspects: func(c Config) []string {
			if c.GetFields()["allowed_by_methods"] == nil {
				return nil
			}
			return []string{"request_method"}
		},
		Phase: Restricting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"type": {"type": "string", "default": "consumer_name", "enum": ["consumer_name", "consumer_group_id", "route_id", "service_id"], "description": "What the lists contain. A global rule supports only consumer_name, and a consumer or consumer group all but consumer_group_id."},
				"whitelist": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Consumers to allow; all others are denied."},
				"blacklist": {"type": "array", "minItems": 1, "items": {"type": "string"}, "description": "Consumers to deny."},
				"allowed_by_methods": {"type": "array", "items": {"type": "object", "properties": {
					"user": {"type": "string"},
					"methods": {"type": "array", "minItems": 1, "items": {"type": "string", "enum": ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "CONNECT", "TRACE", "PURGE"]}}
				}, "required": ["user", "methods"]}, "description": "Allowed methods per consumer, each as user and methods. Consumers in whitelist may use all methods."},
				"rejected_code": {"type": "integer", "default": 403, ` + refusedStatuses + `, "description": "Status code for rejected requests."},
				"rejected_msg": {"type": "string", "description": "Response body for rejected requests."}
			}
		}`),
		Check: func(config Config) resource.Problems {
			fields := config.GetFields()
			if fields["whitelist"] == nil && fields["blacklist"] == nil && fields["allowed_by_methods"] == nil {
				return problemAt("", resource.CodeRequired, "needs whitelist, blacklist or allowed_by_methods", "")
			}
			switch kind := cmp.Or(fields["type"].GetStringValue(), "consumer_name"); {
			case config.where == resource.WhereGlobalRule && kind == "consumer_group_id":
				return problemAt("type", resource.CodeUnsupported, "global rules do not know the caller's group", "use the plugin on services")
			case config.where == resource.WhereGlobalRule && kind != "consumer_name":
				return problemAt("type", resource.CodeUnsupported, "global rules do not know the route", "use the plugin on consumers or consumer groups")
			case config.ofConsumer() && kind == "consumer_group_id":
				return problemAt("type", resource.CodeUnsupported, "is not supported on a "+config.where.String(), "use the plugin on services")
			}
			return nil
		},
		Filters: []Filter{{Name: consumerGroupsFilter, Before: restrictions}},
		Shared: []Shared{{Name: consumerGroupsFilter, Config: func(bool) proto.Message {
			none := limitOf(" ", " ") // Envoy refuses an empty map; no username is a blank
			none.ShadowRulesStatPrefix = consumerGroup + "_"
			none.ShadowMatcher.GetMatcherTree().Input = headerInput(ConsumerHeader)
			return none
		}}},
		Compile: func(out *Output, config Config) {
			var c struct {
				Type     string   `json:"type"`
				Allowed  []string `json:"whitelist"`
				Denied   []string `json:"blacklist"`
				ByMethod []struct {
					User    string   `json:"user"`
					Methods []string `json:"methods"`
				} `json:"allowed_by_methods"`
				Status  int    `json:"rejected_code"`
				Message string `json:"rejected_msg"`
			}
			config.decode(&c)
			nobody := headerMissing(ConsumerHeader)
			named := func(names []string) *rbacconfigv3.Permission { return headerIs(ConsumerHeader, oneOf(names)) }
			switch c.Type {
			case "consumer_group_id":
				out.enable(consumerGroupsFilter, nil)
				nobody = except(groupIs(regexMatcher(".+")))
				named = func(groups []string) *rbacconfigv3.Permission { return groupIs(oneOf(groups)) }
			case "route_id":
				nobody, named = out.byObject(musterv1.Kind_KIND_ROUTE)
			case "service_id":
				nobody, named = out.byObject(musterv1.Kind_KIND_SERVICE)
			}
			out.refuse("consumer-restriction-missing", 401, said("message", "The request is rejected, please check the "+c.Type+" for this request"), nobody)
			var refused []*rbacconfigv3.Permission
			if c.Denied != nil {
				refused = append(refused, named(c.Denied))
			}
			if c.Allowed != nil {
				refused = append(refused, both(except(nobody), except(named(c.Allowed))))
			}
			seen := map[string]bool{} // the first entry of a consumer counts
			for _, m := range c.ByMethod {
				if !seen[m.User] {
					other := both(named([]string{m.User}), except(headerIs(":method", oneOf(m.Methods))))
					if c.Allowed != nil {
						other = both(other, except(named(c.Allowed)))
					}
					refused = append(refused, other)
				}
				seen[m.User] = true
			}
			if len(refused) > 0 {
				out.refuse("consumer-restriction", c.Status, said("message", cmp.Or(c.Message, "The "+c.Type+" is forbidden.")), refused...)
			}
		},
	})
}
