package overlap

import (
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/resource"
)

// Claims holds routes whose requests no other route may take by a tie or past a guard. Where it cannot tell, it reports
// a capture. The zero value is empty.
type Claims struct {
	guarded Index
	byID    map[string]*Route
	byPath  map[string][]*Route
}

// Capture says that a route may take requests from a claimed one.
type Capture struct {
	// From is the id of the claimed route, and Title what users know it as.
	From, Title string
	// Avoided names the guards that the requests would not pass as the claimed route configures them. It is empty for a tie.
	Avoided []string
}

// Add claims the requests of a route.
func (c *Claims) Add(r *Route) {
	if c.byID == nil {
		c.byID, c.byPath = map[string]*Route{}, map[string][]*Route{}
	}
	c.byID[r.GetId()] = r
	if r.Guarded() {
		c.guarded.Add(r.Route, r.service, false)
	}
	for _, path := range r.paths() {
		c.byPath[path] = append(c.byPath[path], r)
	}
}

// CaptureBy returns the first capture by a route that is not claimed itself. A higher priority at the same host and path counts
// as a tie. It compares the route with a bounded number of others for each of its paths.
func (c *Claims) CaptureBy(r *Route) (Capture, bool) {
	capture := func(from *Route, avoided []string) (Capture, bool) {
		return Capture{from.GetId(), display.RouteBeside(from.Route, from.service, r.Route), avoided}, true
	}
	paths := r.paths()
	yields := func(to *Route) bool { return resource.RoutePriority(r.Route) < resource.RoutePriority(to.Route) }
	for i, id := range c.guarded.TakenBy(r.Route, r.service) {
		from := c.byID[id]
		avoided, behind := from.guards.NotIn(r.guards), yields(from) && len(common(paths, from.paths())) == len(paths)
		if i+1 >= maxTaken || (len(avoided) > 0 && !behind && r.match.meets(&from.match)) {
			return capture(from, avoided)
		}
	}
	for _, path := range paths {
		for i, from := range c.byPath[path] {
			if i+1 >= maxTaken || (!yields(from) && r.match.meets(&from.match)) {
				return capture(from, nil)
			}
		}
	}
	return Capture{}, false
}

var parameterName = regexp.MustCompile(`(/[:*])[^/]+`)

// paths returns a text for each host and path of an enabled route, sorted. Routes that can tie have one in common.
func (r *Route) paths() (paths []string) {
	if r.Status != nil && r.GetStatus() == 0 {
		return nil
	}
	for _, uri := range r.GetUris() {
		path := decoded(strings.TrimRight(r.service.GetPathPrefix(), "/") + parameterName.ReplaceAllString(uri, "$1"))
		for _, host := range firstOf(r.GetHosts(), r.service.GetHosts()) {
			paths = append(paths, strings.ToLower(strings.TrimSuffix(host, "."))+"\x00"+path)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}
