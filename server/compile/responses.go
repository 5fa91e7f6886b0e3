package compile

import (
	"cmp"
	"fmt"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// responseDefaults returns the headers that the route configuration adds to every response and removes from it,
// as nginx does in APISIX. settings may be nil.
func responseDefaults(v state.View, settings *musterv1.Settings) (add []*corev3.HeaderValueOption, remove []string) {
	at, fallback := v.Level(), "utf-8"
	if v.Ingress() { // neither ingress-nginx nor the Gateway API changes a Content-Type
		fallback = "off"
	}
	if charset := cmp.Or(settings.GetCharset(), fallback); at.Has(level.DefaultCharset) && charset != "off" {
		format := "%RESP(content-type)%%CEL(" + fmt.Sprintf(wire.CharsetExpression, "; charset="+charset) + ")%"
		add = append(add, headerOption("content-type", format, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS))
	}
	if at.Has(level.HiddenAccelRedirect) {
		remove = append(remove, "x-accel-redirect") // it names an internal path
	}
	return add, remove
}

// warnOfEarlyCharset warns of a charset that the group accepts ahead of its raise, and does not add yet.
func (t *txn) warnOfEarlyCharset(key resource.Key, settings *musterv1.Settings) {
	if charset := settings.GetCharset(); charset != "" && charset != "off" && !t.view.Level().Has(level.DefaultCharset) {
		t.warn(key, resource.Problems{{
			Object: key, Path: "charset", Code: resource.CodeUnsupported, Warning: true,
			Message: "has no effect below " + level.DefaultCharset.String(), Hint: "it applies once you raise the group's level",
		}})
	}
}
