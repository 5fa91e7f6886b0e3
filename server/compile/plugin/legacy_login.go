package plugin

import (
	"fmt"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"

	"github.com/musterhq/muster/internal/level"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/wire"
)

// legacyStaleCallback has Envoy show openid.StalePage below [level.RepeatedCallbacks]. The gateways of such groups reject the
// mappers for it, so the page is one of the route's texts of refusals, and a header change makes it HTML.
func (c openIDConfig) legacyStaleCallback(out *Output) {
	out.say(openid.StaleCallback, openid.StalePage)
	if !out.level.Has(level.UnfinishedLogins) { // older gateways cannot mark the callback; the page is readable as text
		return
	}
	const callback = wire.PrivateHeaderPrefix + "login-callback"
	out.PrivateHeaders = append(out.PrivateHeaders, callback)
	out.changeNames(&headermutationv3.Mutations{
		RequestMutations: []*mutationrulesv3.HeaderMutation{
			{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: callback}},
			addition(callback, c.callbackMark(), corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD),
		},
		ResponseMutations: []*mutationrulesv3.HeaderMutation{
			addition("content-type", fmt.Sprintf(wire.IfHeaderExpression, callback, openid.StalePageType), corev3.HeaderValueOption_OVERWRITE_IF_EXISTS),
		},
	})
}
