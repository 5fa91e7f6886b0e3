package plugin

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/wire"
)

// Envoy takes the route configuration and the virtual hosts separately, and may refuse either. So it can
// have a route without the script that the route relies on, and a Lua filter without a script passes every
// request. Beside such a script the route configuration therefore writes a header, which the route demands.

// scriptHeader is the private header that says that the route configuration has a filter's script.
func scriptHeader(filter string) string { return wire.PrivateHeaderPrefix + "script-" + filter }

// require is need for a filter that is marked as required. Without the script the route responds with 403.
func (o *Output) require(filter string) {
	o.need(filter)
	o.enable(restrictions, denyRoute("403:script_missing:"+filter, anyClient(headerMissing(scriptHeader(filter)))))
}

// confirmScript has the route configuration write the header, in a filter that precedes all restrictions.
func (o *Output) confirmScript(filter string) {
	o.mutate(requestIDFilter, addition(scriptHeader(filter), "1", corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	o.PrivateHeaders = append(o.PrivateHeaders, scriptHeader(filter))
}
