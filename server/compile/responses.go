package compile

import (
	"cmp"
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// responseDefaults returns the headers that the route configuration adds to every response and removes from it,
// as nginx does in APISIX. settings may be nil.
func responseDefaults(at level.Level, settings *musterv1.Settings) (add []*corev3.HeaderValueOption, remove []string) {
	if charset := cmp.Or(settings.GetCharset(), "utf-8"); at.Has(level.DefaultCharset) && charset != "off" {
		format := "%RESP(content-type)%%CEL(" + fmt.Sprintf(wire.CharsetExpression, "; charset="+charset) + ")%"
		add = append(add, headerOption("content-type", format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	if at.Has(level.HiddenAccelRedirect) {
		remove = append(remove, "x-accel-redirect") // it names an internal path
	}
	return add, remove
}
