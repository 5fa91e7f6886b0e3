package plugin

import (
	"slices"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// A header mutation in a route costs Envoy half as much to rebuild as a plain route. So these filters do the work of
// corsHeaders for the usual configurations, with values from the route's metadata.
const (
	corsForAll    = "cors-for-all"
	corsForListed = "cors-for-listed"
)

func sharedCorsFilters() []Filter {
	var lists []corsList
	for _, header := range []string{corsMethods, corsAllowedHeaders, corsMaxAge, corsExposed} {
		lists = append(lists, corsList{header: header, value: "%METADATA(ROUTE:" + wire.CORS + ":" + header + ")%"})
	}
	filter := func(name string, changes []*mutationrulesv3.HeaderMutation) Filter {
		return Filter{Name: name, Single: true, Config: &headermutationv3.HeaderMutation{Mutations: &headermutationv3.Mutations{ResponseMutations: changes}}}
	}
	return []Filter{
		filter(corsForAll, forEveryOrigin(append(lists, corsList{header: corsOrigin, value: "*"}))),
		filter(corsForListed, forAllowedOrigins(lists[:3])),
	}
}

// shareCors enables the shared filter that serves a configuration, and returns its name; "" if none does.
func (o *Output) shareCors(c *corsConfig) string {
	lists := c.lists()
	if o.global() || c.LiteralWildcard || (c.allowsAll() && c.AllowCredential) ||
		len(lists) < 3 || slices.ContainsFunc(lists, func(l corsList) bool { return l.echoed }) {
		return ""
	}
	filter, values := corsForListed, map[string]*structpb.Value{}
	for _, l := range lists {
		values[l.header] = structpb.NewStringValue(l.value)
	}
	if c.allowsAll() {
		filter = corsForAll
		if exposed := oneLine(c.ExposeHeaders); exposed != "" && resource.HeaderFault(exposed) == "" {
			values[corsExposed] = structpb.NewStringValue(exposed)
		}
	}
	o.note(wire.CORS, values)
	o.enable(filter, nil)
	return filter
}
