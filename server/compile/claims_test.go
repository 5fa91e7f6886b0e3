package compile_test

import (
	"slices"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestStoreInCtx_NamesTheOwnerOfJWTAuth(t *testing.T) {
	const shop, code = `labels: {muster/owner: shop}, `, `serverless-post-function: {functions: ['return function(_, ctx) return 200, ctx.jwt_auth_payload end']}`
	for _, c := range []struct {
		store, service, route string
		prefix                string
		warnings              []string
	}{
		{"true", "", "", ":", nil},
		{"true", shop, shop, "shop:", nil},
		{"true", shop, "", "shop:", []string{"route/r plugins.serverless-post-function"}},
		{"false", "", "", "", nil},
		{`"true"`, "", "", "", nil},
	} {
		view, _ := newStore(t).commit(stored(t, `{
			services: [{id: s, name: s, `+c.service+`upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {jwt-auth: {store_in_ctx: `+c.store+`}}}],
			routes: [{id: r, service_id: s, uri: /a, `+c.route+`plugins: {`+code+`}}]}`))
		compiled, delta, problems := compile.Full(view)
		if got := places(compiled.Warnings()); len(problems) > 0 || !slices.Equal(got, c.warnings) {
			t.Fatalf("%+v: warnings %q and problems %v", c, got, problems)
		}
		routes := routesIn(t, delta)
		route := routes[slices.IndexFunc(routes, func(r *routev3.Route) bool { return r.GetName() == "r" })]
		prefix := route.GetMetadata().GetFilterMetadata()[wire.JWTSignature].GetFields()[wire.PayloadKey].GetStringValue()
		if removed := slices.Contains(route.GetRequestHeadersToRemove(), wire.PayloadHeader); prefix != c.prefix || removed != (prefix != "") {
			t.Errorf("%+v: the prefix is %q, and the header is removed: %v", c, prefix, removed)
		}
	}
}
