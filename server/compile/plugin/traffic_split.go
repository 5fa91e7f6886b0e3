package plugin

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const shareHeadersSchema = `{
	"add": {"type": "object", "additionalProperties": {}, "description": "Headers that are added."},
	"set": {"type": "object", "additionalProperties": {}, "description": "Headers that are replaced."},
	"remove": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "Names of headers to remove first."}
}`

func trafficSplit() Plugin {
	return Plugin{
		Name: "traffic-split",
		Text: `Splits traffic between upstreams, by weight or by conditions, for example for canary releases.

The first matching rule applies. Its conditions are evaluated before any plugin runs, so a condition on something
that an earlier plugin sets, such as a header from forward-auth, is rejected. The route's connect timeout applies
only to the route's own upstream. An upstream that a rule names cannot be deleted, even while no route uses the rule, except by a rollback.`,
		Example: `
upstreams:
  - {id: new, nodes: [{host: 10.0.0.6, port: 8080}]}
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: orders
        uris: [/orders/*]
        plugins:
          traffic-split:
            rules:
              - match: [{vars: [[http_x_tester, ==, "yes"]]}]
                weighted_upstreams: [{upstream_id: new}]
              - weighted_upstreams: [{upstream_id: new, weight: 1}, {weight: 9}]`,
		Position: accessAt(190),
		variables: func(c Config) []use {
			return slices.DeleteFunc(variablesIn(catalog.InRequestHeaders, "rules")(c), func(u use) bool { return !strings.Contains(u.path, ".headers") })
		},
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"rules": {"type": "array", "description": "The rules, in order.", "items": {"type": "object", "properties": {
					"match": {"type": "array", "description": "Conditions, one of which must match; without them the rule matches every request.", "items": {"type": "object", "properties": {
						"vars": {"type": "array", "items": {}, "description": "Expressions that must all match, as in a route's vars."}
					}}},
					"weighted_upstreams": {"type": "array", "minItems": 1, "maxItems": 20, "description": "The upstreams for the rule's requests; an entry without upstream and upstream_id is the route's own upstream.", "items": {"type": "object", "properties": {
						"upstream_id": {"description": "The id of one of the group's upstreams or of one of the service's."},
						"upstream": {"type": "object", "additionalProperties": {}, "description": "An inline upstream, as on a route."},
						"headers": {"type": "object", "description": "Header changes for requests to this upstream, applied after proxy-rewrite.", "properties": `+shareHeadersSchema+`},
						"response_headers": {"type": "object", "description": "Header changes for the responses to this upstream's share of the requests, also those from plugins, applied before proxy-cache and response-rewrite. Values have no variables. Not in APISIX.", "properties": `+shareHeadersSchema+`},
						"weight": {"type": "integer", "default": 1, "minimum": 0, "maximum": 1000000, "description": "The relative weight of this upstream."}
					}}}
				}}}
			}
		}`).on(`{"x-unsupported": "use it on a service, for all its routes"}`, resource.WhereGlobalRule),
		Check:    func(config Config) resource.Problems { return eachSplit(&Output{}, config) },
		CheckNew: checkNewInlineUpstreams,
		Compile: func(out *Output, config Config) {
			eachSplit(out, config)
		},
	}
}

// eachSplit adds the rules to the output and returns what is wrong with them.
func eachSplit(out *Output, config Config) resource.Problems {
	var problems resource.Problems
	for i, rule := range items(config.Struct, "rules") {
		at := fmt.Sprintf("rules[%d]", i)
		split := Split{Origin: out.owner}
		for j, match := range items(rule, "match") {
			path := fmt.Sprintf("%s.match[%d].vars", at, j)
			conditions, found := resource.ParseVars(match.GetFields()["vars"].GetListValue())
			problems = append(problems, under(path, found)...)
			split.Match = append(split.Match, Vars{"plugins.traffic-split." + path, conditions})
		}
		total := uint32(0)
		for j, to := range items(rule, "weighted_upstreams") {
			share, found := shareOf(out, fmt.Sprintf("%s.weighted_upstreams[%d]", at, j), to)
			problems = append(problems, found...)
			total += share.Weight
			split.To = append(split.To, share)
		}
		switch {
		case len(split.To) == 0:
			split.To = []Share{{Weight: 1}}
		case total == 0:
			problems = append(problems, problemAt(at+".weighted_upstreams", resource.CodeInvalid, "no upstream has a weight", "give one of them a weight greater than 0")...)
		}
		out.Splits = append(out.Splits, split)
	}
	return problems
}

func shareOf(out *Output, at string, to *structpb.Struct) (Share, resource.Problems) {
	fields := to.GetFields()
	share := Share{Path: "plugins.traffic-split." + at, Weight: 1, ID: resource.UpstreamID(to)}
	if w := fields["weight"]; w != nil {
		share.Weight = uint32(w.GetNumberValue())
	}
	changes, problems := mutations(fields["headers"].GetStructValue(), catalog.InRequestHeaders)
	if problems = slices.Concat(problems, checkHeaderLengths(Config{Struct: to}), checkResponseHeaders(fields["response_headers"])); len(problems) > 0 {
		return share, under(at, problems)
	}
	out.withRealIP(changes)
	share.Add, share.Remove = routeChanges(changes)
	share.ResponseAdd, share.ResponseRemove = routeChanges(out.responseMutations(fields["response_headers"].GetStructValue()))
	out.noteIDs(changes)
	share.Remove = append(share.Remove, unreadSpellings(changes)...)
	inline := fields["upstream"].GetStructValue()
	if inline == nil {
		return share, nil
	}
	if share.ID != "" {
		return share, problemAt(at+".upstream", resource.CodeConflict, "upstream and upstream_id are mutually exclusive", "keep one of them")
	}
	u, problems := inlineUpstream(inline, resource.Validator{Stored: true})
	share.Upstream = out.upstream("traffic-split", at+".upstream", u, Tuning{})
	return share, under(at+".upstream", problems)
}

// checkResponseHeaders checks the field response_headers of a share. It has no variables, because proxy-cache stores
// these headers and would give one caller's values to another.
func checkResponseHeaders(headers *structpb.Value) resource.Problems {
	config := Config{Struct: &structpb.Struct{Fields: map[string]*structpb.Value{"headers": headers}}}
	var problems resource.Problems
	for _, u := range variablesIn(catalog.InResponseHeaders, "headers")(config) {
		problems = append(problems, problemAt(u.path, resource.CodeUnsupported, "variables such as $"+u.name+" are not supported here", "use response-rewrite")...)
	}
	if len(problems) == 0 {
		_, problems = mutations(headers.GetStructValue(), catalog.InResponseHeaders)
		problems = append(problems, checkHeaderLengths(config)...)
	}
	for i := range problems {
		problems[i].Path = "response_" + problems[i].Path // the checks are for a field named headers
	}
	return problems
}

// routeChanges turns mutations into the two lists of a route, whose removals come first.
func routeChanges(changes []*mutationrulesv3.HeaderMutation) (add []*corev3.HeaderValueOption, remove []string) {
	for _, change := range changes {
		if change.GetAppend() != nil {
			add = append(add, change.GetAppend())
		} else {
			remove = append(remove, change.GetRemove())
		}
	}
	return add, remove
}

// checkNewInlineUpstreams applies the rules that stored upstreams need not meet.
func checkNewInlineUpstreams(config Config) (problems resource.Problems) {
	for path, inline := range InlineUpstreams(config.Struct) {
		_, found := inlineUpstream(inline, resource.Validator{})
		refused, _ := found.Warnings()
		problems = append(problems, under(path, refused)...)
	}
	return problems
}

// InlineUpstreams yields the upstreams that a configuration of traffic-split defines, with their paths.
func InlineUpstreams(config *structpb.Struct) iter.Seq2[string, *structpb.Struct] {
	return func(yield func(string, *structpb.Struct) bool) {
		for i, rule := range items(config, "rules") {
			for j, to := range items(rule, "weighted_upstreams") {
				inline := to.GetFields()["upstream"].GetStructValue()
				if inline != nil && !yield(fmt.Sprintf("rules[%d].weighted_upstreams[%d].upstream", i, j), inline) {
					return
				}
			}
		}
	}
}

// inlineUpstream reads an upstream that stands in a plugin's configuration.
func inlineUpstream(config *structpb.Struct, validator resource.Validator) (*musterv1.Upstream, resource.Problems) {
	text, err := config.MarshalJSON()
	if err != nil {
		return nil, problemAt("", resource.CodeInvalid, "cannot be encoded as JSON", "")
	}
	r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, text)
	u := r.GetUpstream()
	if len(problems) == 0 {
		u.Id = "inline" // which those of the group have
		problems = validator.Resource(r)
	}
	if u.GetTls().GetClientCertId() != "" {
		problems = append(problems, problemAt("tls.client_cert_id", resource.CodeUnsupported, "is not supported here", "define it in the group's upstreams, and refer to it with upstream_id")...)
	}
	return u, problems
}
