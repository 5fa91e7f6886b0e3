package compile

import (
	"cmp"
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/wire"
)

// responseDefaults returns the headers that the route configuration adds to every response and removes from it,
// as nginx does in APISIX. settings may be nil.
func responseDefaults(v state.View, settings *musterv1.Settings) (add []*corev3.HeaderValueOption, remove []string) {
	fallback := "utf-8"
	if v.Ingress() { // neither ingress-nginx nor the Gateway API changes a Content-Type
		fallback = "off"
	}
	if charset := cmp.Or(settings.GetCharset(), fallback); charset != "off" {
		format := "%RESP(content-type)%%CEL(" + fmt.Sprintf(wire.CharsetExpression, "; charset="+charset) + ")%"
		add = append(add, headerOption("content-type", format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	return add, []string{"x-accel-redirect"} // it names an internal path
}
