package wire

import (
	"strings"
	"unique"
)

// Views, as names of relayed resources have them: for which clients a resource is.
const (
	ViewAll   = "all"
	ViewDelta = "delta"
	ViewSotW  = "sotw"
	ViewGRPC  = "grpc"
)

// RelayedName returns `<view>|<type>|<name>`, the name of a resource of [RelayedType].
func RelayedName(view, typeURL, name string) string {
	return view + "|" + strings.TrimPrefix(typeURL, TypePrefix) + "|" + name
}

// ParseRelayedName is the inverse of RelayedName.
func ParseRelayedName(s string) (view, typeURL, name string, ok bool) {
	view, rest, _ := strings.Cut(s, "|")
	typeURL, name, ok = strings.Cut(rest, "|")
	if !ok || typeURL == "" {
		return "", "", "", false
	}
	if !strings.Contains(typeURL, "/") {
		typeURL = unique.Make(TypePrefix + typeURL).Value() // callers keep it for each resource
	}
	return view, typeURL, name, true
}
