package gateway

import (
	"net/http"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/wire"
)

// This file does what Envoy's form of wire.SlashesScript does. It runs while the request is routed, not as a filter.

var (
	slashesHeader    = http.CanonicalHeaderKey(wire.SlashesHeader)
	normalPathHeader = http.CanonicalHeaderKey(wire.NormalPathHeader)
	slashesPattern   = regexp.MustCompile(wire.SlashesPattern)
	repeatedSlashes  = regexp.MustCompile(`//+`)
	decodedSlashes   = strings.NewReplacer("%2F", "/", "%2f", "/", "%5C", "/", "%5c", "/")

	ambiguousSlashes = &reply{status: http.StatusBadRequest, reason: "ambiguous_slashes"}
	uncheckedSlashes = &reply{status: http.StatusForbidden, reason: "script_missing"}
)

// slashesScript says that a route configuration has the script, and so removes its headers.
type slashesScript struct{}

// slashesMark is what the check knows of a route. It is zero for a route without a mark, and for none.
type slashesMark struct{ route, guards, root string }

func newSlashesMark(route string, mark *structpb.Struct) slashesMark {
	if mark == nil {
		return slashesMark{}
	}
	return slashesMark{route, mark.GetFields()[wire.GuardsKey].GetStringValue(), mark.GetFields()[wire.RootKey].GetStringValue()}
}

// hasReadings is wire.SlashesExpression, which every request meets.
func hasReadings(path string) bool {
	return strings.Contains(path, "//") || (strings.Contains(path, "%") && slashesPattern.MatchString(path))
}

// checkSlashes returns the refusal of a routed request whose path has readings, nil if it may pass.
func (x *exchange) checkSlashes(hosts *domains) *reply {
	if x.in.Header[slashesHeader] == nil {
		return nil
	}
	if x.routeConfig.perFilter[wire.SlashesFilter].override != (slashesScript{}) {
		return uncheckedSlashes
	}
	markOfRoute := func() slashesMark {
		if vhost := hosts.find(x.vhostKey()); vhost != nil {
			if r := vhost.match(x); r != nil {
				return newSlashesMark(r.name, r.metadata[wire.SlashesFilter])
			}
		}
		return slashesMark{}
	}
	if !x.admitReadings(markOfRoute) {
		return ambiguousSlashes
	}
	if x.routedPath != x.fullPath() { // it was merged, and markOfRoute has found its route
		x.routedPath, x.vhost = x.fullPath(), hosts.find(x.vhostKey())
		x.route = x.vhost.match(x)
	}
	return nil
}

// admitReadings reports whether all readings of the path lead to its own guards, and notes them for the guards that judge paths.
// It first merges the path if that leads to another route, or if only its first slash is repeated. markOfRoute routes the request
// as it is then.
func (x *exchange) admitReadings(markOfRoute func() slashesMark) bool {
	sent, mark := x.path, markOfRoute()
	served := sent
	if merged := repeatedSlashes.ReplaceAllLiteralString(sent, "/"); merged != sent && mark.guards != "" {
		x.routeBy(merged)
		if ofMerged := markOfRoute(); ofMerged != mark || merged == "/"+strings.TrimLeft(sent, "/") {
			served, mark = merged, ofMerged
		}
	}
	readings, known := readingsOf(served, mark.root)
	admitted := known && mark.guards != "" && (len(readings) == 0 || !strings.HasPrefix(mark.guards, wire.NormalizingMark))
	for i := 0; admitted && i < len(readings); i++ {
		x.routeBy(readings[i])
		admitted = markOfRoute().guards == mark.guards
		x.in.Header.Set(wire.ReadingHeaders()[i], x.fullPath())
	}
	if !admitted {
		x.routeBy(sent)
		return false
	}
	x.routeBy(served)
	if len(readings) > 0 {
		x.in.Header.Set(normalPathHeader, readings[len(readings)-1])
	}
	return true
}

// routeBy replaces the path, also in the headers by which requests are routed.
func (x *exchange) routeBy(path string) {
	x.path = path
	x.in.Header.Set(wire.PathHeader, path)
	x.in.Header.Set(wire.RouteKeyHeader, x.in.Header.Get(wire.HostHeader)+path)
}

// readingsOf lists what upstreams may make of a path, the normalized path last. It returns false if the list would not be
// complete, or if an upstream may find a dot segment or a host. root is the prefix that the route replaces by a slash, if any.
func readingsOf(path, root string) (readings []string, known bool) {
	decoded, merged := decodedSlashes.Replace(path), mergeSlashes(path)
	normal, decodedLast := mergeSlashes(decoded), decodedSlashes.Replace(merged)
	upper := strings.ToUpper(path)
	switch {
	case strings.Contains(path, ";"), hasDotSegment(path):
		return nil, false
	case beginsWithHost(decoded), strings.HasPrefix(decoded, root+"/") && root != "":
		return nil, false
	case strings.Contains(upper, "%5C") && (strings.Contains(upper, "%2F") || merged != path):
		return nil, false
	case decodedLast != decoded && decodedLast != normal:
		return nil, false
	}
	for _, reading := range []string{decoded, merged, normal} {
		if reading != path && !slices.Contains(readings, reading) {
			readings = append(readings, reading)
		}
	}
	return readings, true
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
