package gateway

import (
	"net/http"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// This file does what the script behind wire.SlashesScript does. It runs while the request is routed, not as a filter.

var (
	slashesHeader    = http.CanonicalHeaderKey(wire.SlashesHeader)
	normalPathHeader = http.CanonicalHeaderKey(wire.NormalPathHeader)
	hasReadings      = regexp.MustCompile(wire.SlashesPattern)
	decodedSlashes   = strings.NewReplacer("%2F", "/", "%2f", "/", "%5C", "/", "%5c", "/")

	ambiguousSlashes = &reply{status: http.StatusBadRequest, reason: "ambiguous_slashes"}
	uncheckedSlashes = &reply{status: http.StatusForbidden, reason: "script_missing"}
)

// slashesScript says that a route configuration has the script, and so removes its headers.
type slashesScript struct{}

// checkSlashes returns the refusal of a routed request whose path has readings, nil if it may pass.
func (x *exchange) checkSlashes(hosts *domains) *reply {
	if x.in.Header[slashesHeader] == nil {
		return nil
	}
	if x.routeConfig.perFilter[wire.SlashesFilter].override != (slashesScript{}) {
		return uncheckedSlashes
	}
	markOfRoute := func() *structpb.Struct {
		if vhost := hosts.find(x.vhostKey()); vhost != nil {
			if r := vhost.match(x); r != nil {
				return r.metadata[wire.SlashesFilter]
			}
		}
		return nil
	}
	if !x.admitReadings(markOfRoute) {
		return ambiguousSlashes
	}
	if x.routedPath != x.fullPath() { // it was normalized, and markOfRoute has found its route
		x.routedPath, x.vhost = x.fullPath(), hosts.find(x.vhostKey())
		x.route = x.vhost.match(x)
	}
	return nil
}

// admitReadings reports whether all readings of the path lead to its own guards, and notes them for the guards that judge
// paths, or normalizes the path if its route demands that. markOfRoute routes the request as it is then, and returns the route's metadata under wire.SlashesFilter.
func (x *exchange) admitReadings(markOfRoute func() *structpb.Struct) bool {
	mark := markOfRoute().GetFields()
	guards := mark[wire.GuardsKey].GetStringValue()
	readings := readingsOf(x.path, mark[wire.RootKey].GetStringValue())
	if guards == "" || readings == nil {
		return false
	}
	sent, normal, normalizes := x.path, readings[len(readings)-1], strings.HasPrefix(guards, wire.NormalizingMark)
	for i, reading := range readings {
		x.routeBy(reading)
		if markOfRoute().GetFields()[wire.GuardsKey].GetStringValue() != guards {
			x.routeBy(sent)
			return false
		}
		if !normalizes {
			x.in.Header.Set(wire.ReadingHeaders()[i], x.fullPath())
		}
	}
	if normalizes {
		delete(x.in.Header, slashesHeader)
		return !strings.Contains(normal, "..") && !strings.Contains(normal, "./") // of which the rewrite could make a dot segment
	}
	x.in.Header.Set(normalPathHeader, normal)
	x.routeBy(sent)
	return true
}

// routeBy replaces the path, also in the headers by which requests are routed.
func (x *exchange) routeBy(path string) {
	x.path = path
	x.in.Header.Set(wire.PathHeader, path)
	x.in.Header.Set(wire.RouteKeyHeader, x.in.Header.Get(wire.HostHeader)+path)
}

// readingsOf lists what upstreams may make of a path, the normalized path last. It returns nil if the list would not be
// complete, or if an upstream may find a dot segment or a host. root is the prefix that the route replaces by a slash, if any.
func readingsOf(path, root string) []string {
	decoded, merged := decodedSlashes.Replace(path), mergeSlashes(path)
	normal, decodedLast := mergeSlashes(decoded), decodedSlashes.Replace(merged)
	upper := strings.ToUpper(path)
	switch {
	case strings.Contains(path, ";"), hasDotSegment(path):
		return nil
	case beginsWithHost(decoded), strings.HasPrefix(decoded, root+"/") && root != "":
		return nil
	case strings.Contains(upper, "%5C") && (strings.Contains(upper, "%2F") || merged != path):
		return nil
	case decodedLast != decoded && decodedLast != normal:
		return nil
	}
	var readings []string
	for _, reading := range []string{decoded, merged, normal} {
		if reading != path && !slices.Contains(readings, reading) {
			readings = append(readings, reading)
		}
	}
	return readings
}

// readings returns the paths that admitReadings has noted.
func (x *exchange) readings() (paths []string) {
	if x.in.Header[normalPathHeader] == nil {
		return nil
	}
	for _, name := range wire.ReadingHeaders() {
		if path, _, _ := cutQuery(x.in.Header.Get(name)); path != "" {
			paths = append(paths, path)
		}
	}
	return paths
}
