package overlap

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Route is one side of a Pair.
type Route struct {
	Key resource.Key
	// Service is the route's service. Its ID is empty if there is none.
	Service resource.Key
	// URI is the index of the first of the route's uris that the other route has too.
	URI int
}

// Pair is two routes with a host, path, method and listener in common, and with equal conditions and
// priorities. First has the lower ID.
type Pair struct{ First, Second Route }

// match is a class of requests, with the priority of a route for it.
type match struct {
	host, path, method, listener string
	// conditions is a number for each distinct set of vars and remote_addrs.
	conditions int
	priority   int32
}

// Find returns the overlapping routes among objects, ordered by the ID of Second. If more than two
// routes overlap, each is paired only with the one with the lowest ID, so the work is proportional to
// the number of combinations of host, path, method and listener.
//
// Routes inherit from the services among the objects. Those of a missing service are compared only with
// each other. Disabled routes, and routes with invalid or masked vars, overlap with none.
func Find(objects []*musterv1.Resource) []Pair {
	services := map[string]*musterv1.Service{}
	var routes []*musterv1.Route
	for _, r := range objects {
		if service := r.GetService(); service != nil {
			services[service.GetId()] = service
		} else if route := r.GetRoute(); route != nil && (route.Status == nil || route.GetStatus() != 0) {
			routes = append(routes, route)
		}
	}
	slices.SortFunc(routes, func(a, b *musterv1.Route) int { return strings.Compare(a.GetId(), b.GetId()) })

	var pairs []Pair
	first := map[match]Route{}
	numbers := map[string]int{}
	for _, route := range routes {
		text, known := conditionsOf(route)
		if !known {
			continue
		}
		if numbers[text] == 0 {
			numbers[text] = len(numbers) + 1
		}
		this := Route{
			Key:     resource.Key{Kind: musterv1.Kind_KIND_ROUTE, ID: route.GetId()},
			Service: resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: route.GetServiceId()},
		}
		paired := map[resource.Key]bool{this.Key: true}
		eachMatch(route, services[route.GetServiceId()], func(uri int, m match) {
			this.URI, m.conditions = uri, numbers[text]
			if other, taken := first[m]; !taken {
				first[m] = this
			} else if !paired[other.Key] {
				paired[other.Key] = true
				pairs = append(pairs, Pair{other, this})
			}
		})
	}
	return pairs
}

// eachMatch visits the matches of a route, without their conditions. An absent list of methods or
// listeners differs from every explicit one, because the route with more conditions takes precedence.
func eachMatch(route *musterv1.Route, service *musterv1.Service, visit func(uri int, m match)) {
	prefix := strings.TrimRight(service.GetPathPrefix(), "/")
	if service == nil {
		prefix = route.GetServiceId() // no path begins like this
	}
	hosts := firstOf(route.GetHosts(), service.GetHosts())
	methods := firstOf(route.GetMethods())
	listeners := firstOf(route.GetListenerIds(), service.GetListenerIds())
	for i, uri := range route.GetUris() {
		path := canonicalPath(prefix + uri)
		for _, host := range hosts {
			host = canonicalHost(host)
			for _, method := range methods {
				for _, listener := range listeners {
					visit(i, match{host: host, path: path, method: method, listener: listener, priority: route.GetPriority()})
				}
			}
		}
	}
}

// canonicalHost is empty for any host.
func canonicalHost(host string) string {
	if host = strings.ToLower(strings.TrimSuffix(host, ".")); host == "*" {
		return ""
	}
	return host
}

// firstOf returns the first list that is not empty, or else one empty string.
func firstOf(lists ...[]string) []string {
	for _, list := range lists {
		if len(list) > 0 {
			return list
		}
	}
	return []string{""}
}

// canonicalPath removes the names of parameters and differences in percent-encoding.
func canonicalPath(uri string) string {
	segments := strings.Split(uri, "/")
	for i, segment := range segments {
		if len(segment) > 1 && (segment[0] == ':' || segment[0] == '*') {
			segments[i] = segment[:1]
			continue
		}
		literal := strings.TrimSuffix(segment, "*")
		if plain, err := url.PathUnescape(literal); err == nil {
			segments[i] = url.QueryEscape(plain) + segment[len(literal):]
		}
	}
	return strings.Join(segments, "/")
}

// conditionsOf returns a text that is equal for routes with equal vars and remote_addrs, in any order.
func conditionsOf(route *musterv1.Route) (text string, known bool) {
	vars, problems := resource.ParseVars(route.GetVars())
	text = canonicalVars(vars)
	if len(problems) > 0 || strings.Contains(text, "***") {
		return "", false
	}
	return text + "\n" + canonicalSet(slices.Clone(route.GetRemoteAddrs())), true
}

func canonicalVars(vars []resource.Condition) string {
	texts := make([]string, len(vars))
	for i, c := range vars {
		name := c.Var
		if strings.HasPrefix(name, "http_") {
			name = strings.ReplaceAll(strings.ToLower(name), "-", "_")
		}
		values := []string{fmt.Sprintf("%q", fmt.Sprint(c.Value.AsInterface()))}
		if list := c.Value.GetListValue(); list != nil {
			values = values[:0]
			for _, v := range list.AsSlice() {
				values = append(values, fmt.Sprintf("%q", fmt.Sprint(v)))
			}
		}
		texts[i] = fmt.Sprintf("(%s %t %s %s %s)", cmp.Or(c.Logic, name), c.Negated, c.Op, canonicalSet(values), canonicalVars(c.All))
	}
	return canonicalSet(texts)
}

// canonicalSet joins the distinct texts in order. It sorts its argument.
func canonicalSet(texts []string) string {
	slices.Sort(texts)
	return strings.Join(slices.Compact(texts), ",")
}
