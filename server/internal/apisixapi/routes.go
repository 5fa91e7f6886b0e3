package apisixapi

import (
	"context"
	"net/http"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

const (
	basePath   = "/groups/{group}"
	adminPath  = "/apisix/admin/"
	groupParam = "gateway_group_id"
)

// route is one operation. The handler and the OpenAPI document both derive from it.
type route struct {
	method, path, summary string
	params                []string // the query parameters that it accepts
	body, response        object   // JSON schemas; body is nil if the request has none
	serve                 func(*call, context.Context) (reply, error)
}

// kinds returns the kinds that the API has, in the order in which they depend on each other.
func kinds() []musterv1.Kind {
	return slices.DeleteFunc(resource.Kinds(), func(k musterv1.Kind) bool {
		return k == musterv1.Kind_KIND_LISTENER || k == musterv1.Kind_KIND_SETTINGS || k == musterv1.Kind_KIND_XDS_RESOURCE || k == musterv1.Kind_KIND_CUSTOM_PLUGIN
	})
}

func listParams() []string  { return []string{"page", "page_size", "name", "search", "label"} }
func writeParams() []string { return []string{groupParam, "wait", "wait_timeout"} }

func routes() []route {
	group, free := ref("GatewayGroup"), object{"type": "object"}
	const groups, oneGroup = "/api/gateway_groups", "/api/gateway_groups/{group}"
	all := []route{
		{http.MethodGet, "/api/version", "The API7 version whose API is served", nil, nil, valueOf(typed("string")), (*call).version},
		{http.MethodGet, "/api/schema/core", "Server-side defaults, of which there are none", nil, nil, valueOf(free), (*call).coreSchema},
		{http.MethodGet, groups, "List gateway groups", listParams(), nil, listOf(group), (*call).listGroups},
		{http.MethodPost, groups, "Create a gateway group", nil, group, valueOf(group), (*call).createGroup},
		{http.MethodGet, oneGroup, "Get a gateway group", nil, nil, valueOf(group), (*call).getGroup},
		{http.MethodPut, oneGroup, "Create a gateway group, or change the given fields", nil, group, valueOf(group), (*call).putGroup},
		{http.MethodDelete, oneGroup, "Delete a gateway group", []string{"force"}, nil, free, (*call).deleteGroup},
		{http.MethodGet, oneGroup + "/instances", "List a group's data planes", []string{"page", "page_size"}, nil, listOf(ref("Instance")), (*call).listInstances},
	}
	all = append(all, adminRoutes(false)...)
	for _, r := range adminRoutes(true) {
		r.path, r.params = basePath+r.path, slices.DeleteFunc(slices.Clone(r.params), func(name string) bool { return name == groupParam })
		all = append(all, r)
	}
	return all
}

// adminRoutes returns the routes under adminPath. If exact is set, their responses are only those of APISIX's dialect.
func adminRoutes(exact bool) []route {
	free := typed("object")
	all := []route{
		{http.MethodGet, adminPath + "plugins", "Get the schemas of all plugins", []string{groupParam, "subsystem", "all"}, nil, free, (*call).allPlugins},
		{http.MethodGet, adminPath + "plugins/list", "List the names of the plugins", []string{groupParam, "subsystem"}, nil, arrayOf(typed("string")), (*call).pluginNames},
		{http.MethodGet, adminPath + "plugins/{name}", "Get a plugin's schema", []string{groupParam, "subsystem", "schema_type"}, nil, free, (*call).pluginSchema},
		{http.MethodPost, adminPath + "configs/validate", "Check objects without storing them", []string{groupParam}, ref("Configuration"), ref("Result"), (*call).validate},
	}
	for _, kind := range kinds() {
		all = append(all, collection{kind: kind}.routes(exact)...)
	}
	return append(all, collection{kind: musterv1.Kind_KIND_UPSTREAM, named: true}.routes(exact)...)
}

// collection is the objects of one kind under one path.
type collection struct {
	kind  musterv1.Kind
	named bool // the upstreams inside a service, instead of the group's
}

func (k collection) routes(exact bool) []route {
	base, name, id := adminPath+resource.KindPlural(k.kind), resource.KindName(k.kind), "/{id}"
	filters := append(listParams(), groupParam)
	item := ref(schemaName(k.kind))
	list := listOf(valueOf(item))
	if !exact { // generated clients take the first schema that fits, and a bare object has no required field
		list = listOf(object{"anyOf": []any{valueOf(item), item}})
	}
	switch {
	case k.named:
		base, name = adminPath+"services/{parent}/upstreams", "upstream of a service"
	case k.kind == musterv1.Kind_KIND_CREDENTIAL:
		base = adminPath + "consumers/{parent}/credentials"
	case k.kind == musterv1.Kind_KIND_ROUTE:
		filters = append(filters, "service_id", "filter", "uri")
	case k.kind == musterv1.Kind_KIND_STREAM_ROUTE:
		filters = append(filters, "service_id", "filter")
	case k.kind == musterv1.Kind_KIND_PLUGIN_METADATA && !exact:
		list = object{"anyOf": []any{list, valueOf(typed("object"))}}
	}
	on := func(serve func(*call, context.Context, collection) (reply, error)) func(*call, context.Context) (reply, error) {
		return func(c *call, ctx context.Context) (reply, error) {
			if err := c.checkDialect(k); err != nil {
				return reply{}, err
			}
			return serve(c, ctx, k)
		}
	}
	patch := object{"anyOf": []any{typed("object"), arrayOf(typed("object"))}}
	all := []route{
		{http.MethodGet, base, "List each " + name, filters, nil, list, on((*call).list)},
		{http.MethodPost, base, "Create one " + name, writeParams(), item, valueOf(item), on((*call).put)},
		{http.MethodPut, base, "Create or replace the " + name + " that the body identifies", writeParams(), item, valueOf(item), on((*call).put)},
		{http.MethodGet, base + id, "Get one " + name, []string{groupParam}, nil, valueOf(item), on((*call).get)},
		{http.MethodPut, base + id, "Create or replace one " + name, writeParams(), item, valueOf(item), on((*call).put)},
		{http.MethodPatch, base + id, "Apply a merge patch or a JSON Patch to one " + name, writeParams(), patch, valueOf(item), on((*call).patch)},
		{http.MethodDelete, base + id, "Delete one " + name, append(writeParams(), "force"), nil, ref("Result"), on((*call).delete)},
	}
	if !k.named && k.kind != musterv1.Kind_KIND_CREDENTIAL {
		all = append(all, route{http.MethodPatch, base + id + "/{path}", "Replace a field of one " + name, writeParams(), object{"nullable": true}, valueOf(item), on((*call).patch)})
	}
	return all
}

// checkDialect hides the kinds that API7 lacks: a7 would fail on them, or delete them.
func (c *call) checkDialect(k collection) error {
	switch k.kind {
	case musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_CONSUMER_GROUP:
		if c.api7 && !k.named {
			return fail(http.StatusNotFound, "%s are not available with %s, as in API7; use the base URL /groups/GROUP instead, or `muster apply`",
				resource.KindPlural(k.kind), groupParam)
		}
	default:
	}
	return nil
}
