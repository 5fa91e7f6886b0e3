package plugin

import (
	"cmp"
	"slices"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/wire"
)

// The route configuration overwrites X-Real-IP after all filters, so that no client can forge it.
// A route cannot opt out of that. So while proxy-rewrite changes the header anywhere in the group,
// the value is copied from X-Envoy-External-Address, which no client can write either. The plugin
// removes that header, and an empty value overwrites nothing.
const (
	realIPHeader    = "x-real-ip"
	externalAddress = "x-envoy-external-address"
	clientAddress   = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"

	// The parts of objects that change X-Real-IP for some requests, and for all.
	realIPOfSome = "x-real-ip/some"
	realIPOfAll  = "x-real-ip/all"
)

// RealIPFormat returns the value with which the route configuration overwrites X-Real-IP, or ""
// if it must not. has reports whether an object has added a part with a name.
func RealIPFormat(has func(part string) bool) string {
	switch {
	case has(realIPOfAll):
		return ""
	case has(realIPOfSome):
		return "%REQ(" + externalAddress + ")%"
	}
	return clientAddress
}

// keepRealIP completes the mutations of proxy-rewrite so that their X-Real-IP reaches the
// upstream, and the client's never does.
func (o *Output) keepRealIP(changes []*mutationrulesv3.HeaderMutation) []*mutationrulesv3.HeaderMutation {
	changes = o.forLaterPlugins(changes)
	first := func(header string) int {
		return slices.IndexFunc(changes, func(m *mutationrulesv3.HeaderMutation) bool {
			return cmp.Or(m.GetRemove(), m.GetAppend().GetHeader().GetKey()) == header
		})
	}
	const overwrite = corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD
	at := first(realIPHeader)
	if at >= 0 || first(externalAddress) >= 0 { // the agent reads the address later
		changes = append(changes, addition(wire.ClientHeader, clientAddress, corev3.HeaderValueOption_ADD_IF_ABSENT))
	}
	if at < 0 {
		if first(externalAddress) >= 0 { // there may be nothing left to copy
			changes = append(changes, addition(realIPHeader, clientAddress, overwrite))
		}
		return changes
	}
	if option := changes[at].GetAppend(); option != nil {
		option.AppendAction, option.KeepEmptyValue = overwrite, true
	}
	if o.global() {
		o.join(Part{Name: realIPOfAll})
		return changes
	}
	o.join(Part{Name: realIPOfSome})
	return append(changes, removal(externalAddress))
}
