package compile_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

func TestBodyReaders_FollowTheirLimits(t *testing.T) {
	const validation, signed = `request-validation: {body_schema: {}`, `hmac-auth: {validate_request_body: true`
	const ownField, signedField = "route/r plugins.request-validation.max_req_body_size", "route/r plugins.hmac-auth.validate_request_body"
	control := func(n int) string { return fmt.Sprintf(`, client-control: {max_body_size: %d}`, n) }
	for _, c := range []struct {
		plugins, rule string
		want          uint64
		warnings      []string
	}{
		{validation + `}`, "", wire.MaxBody, nil},
		{validation + `}` + control(0), "", wire.MaxBody, nil},
		{validation + `}` + control(100), "", wire.MaxBody, nil},
		{validation + `}` + control(3e6), "", 3e6, nil},
		{validation + `}` + control(3e6), control(2e6), 2e6, nil},
		{validation + `}` + control(0), control(2e6), 2e6, nil},
		{validation + `}` + control(4e9), "", wire.MaxLargeBody, nil},
		{validation + `}, client-control: {max_body_size: 3000000, _meta: {disable: true}}`, "", wire.MaxBody, nil},
		{validation + `, max_req_body_size: 2000000}` + control(3e6), "", 2e6, nil},
		{validation + `, max_req_body_size: 4000000}` + control(3e6), "", 3e6, nil},
		{validation + `, max_req_body_size: 100}` + control(3e6), "", wire.MaxBody, nil},
		{validation + `, max_req_body_size: 1e12}`, "", wire.MaxLargeBody, []string{ownField}},
		{validation + `, max_req_body_size: 100}, degraphql: {query: q, max_req_body_size: 2000000}`, "", 2e6, nil},
		{`request-validation: {header_schema: {}, max_req_body_size: 2000000}` + control(3e6), "", 0, nil},
		{signed + `}`, "", wire.MaxBody, []string{signedField}},
		{signed + `}` + control(100), "", wire.MaxBody, nil},
		{signed + `}` + control(3e6), "", 3e6, nil},
	} {
		config := `routes: [{id: r, uri: /a, upstream: {nodes: {"10.0.0.1:80": 1}}, plugins: {` + c.plugins + `}}], global_rules: [{id: g, plugins: {prometheus: {}` + c.rule + `}}]`
		view, _ := newStore(t).commit(stored(t, "{"+config+"}"))
		compiled, delta, problems := compile.Full(view)
		if got := places(compiled.Warnings()); len(problems) > 0 || !slices.Equal(got, c.warnings) {
			t.Errorf("%+v: warnings %q and problems %v", c, got, problems)
		}
		forwarding := 0
		for _, route := range routesIn(t, delta) {
			if route.GetName() != "r" {
				continue
			}
			text, _ := proto.Marshal(route) // it was just decoded
			if told := bytes.Contains(text, []byte(wire.BodyLimitKey)); told != (route.GetRoute() != nil && c.want > wire.MaxBody) {
				t.Errorf("%+v: the limit is told: %v, in %v", c, told, route)
			}
			if route.GetRoute() == nil {
				continue
			}
			forwarding++
			if route.GetRequestBodyBufferLimit().GetValue() != c.want {
				t.Errorf("%+v: Envoy holds %v", c, route.GetRequestBodyBufferLimit())
			}
		}
		if forwarding == 0 {
			t.Errorf("%+v: no route", c)
		}
	}
}

// routesIn returns the routes of all virtual hosts.
func routesIn(t *testing.T, delta compile.Delta) (routes []*routev3.Route) {
	t.Helper()
	for _, r := range delta.Upsert {
		host := &routev3.VirtualHost{}
		if r.TypeURL != wire.VirtualHostType {
			continue
		}
		if err := proto.Unmarshal(r.Body, host); err != nil {
			t.Fatal(err)
		}
		routes = append(routes, host.GetRoutes()...)
	}
	return routes
}
