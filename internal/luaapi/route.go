package luaapi

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/lua"
)

// Route is what code can read of its own route, beyond the variables.
type Route struct {
	URIs   []string          `json:"uris"`
	Hosts  []string          `json:"hosts,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
}

// ScanRoute examines a source with its libraries. It returns the first source and line that may read a Route, or -1. Code that
// computes the names fails when it reads them. It takes linear time, and runs nothing.
func ScanRoute(sources ...string) (source, line int) {
	hasRoute := slices.ContainsFunc(sources, func(text string) bool { return strings.Contains(text, "matched_route") })
	for i, text := range sources {
		at := strings.Index(text, "curr_req_matched")
		if at < 0 && hasRoute {
			at = strings.Index(text, "labels")
		}
		if at >= 0 {
			return i, 1 + strings.Count(text[:at], "\n")
		}
	}
	return -1, 0
}

// preparedRoute is a Route in the form that requests need. It is immutable.
type preparedRoute struct {
	// paths and hosts are in the order in which APISIX tries them.
	paths  []routePath
	hosts  []string
	labels *lua.Table // nil without any
}

// routePath is one URI of a route.
type routePath struct {
	uri string
	// literal is what precedes its first parameter or asterisk.
	literal string
	// pattern has a group for each of the names. It is nil without parameters.
	pattern *regexp.Regexp
	names   []string
}

func prepareRoute(route *Route) *preparedRoute {
	if route == nil {
		return nil
	}
	p := &preparedRoute{hosts: slices.Clone(route.Hosts)}
	for _, uri := range route.URIs {
		p.paths = append(p.paths, parseRoutePath(uri))
	}
	slices.SortStableFunc(p.paths, func(a, b routePath) int {
		return cmp.Or(len(b.literal)-len(a.literal), min(1, len(a.uri)-len(a.literal))-min(1, len(b.uri)-len(b.literal)))
	})
	slices.SortStableFunc(p.hosts, func(a, b string) int { return len(strings.TrimPrefix(b, "*")) - len(strings.TrimPrefix(a, "*")) })
	if len(route.Labels) > 0 {
		labels := map[string]lua.Value{}
		for name, value := range route.Labels {
			labels[name] = value
		}
		p.labels = frozen(labels, nil)
	}
	return p
}

func parseRoutePath(uri string) routePath {
	path, segments := routePath{uri: uri, literal: strings.TrimSuffix(uri, "*")}, strings.Split(uri, "/")
	patterns := make([]string, len(segments))
	for i, segment := range segments {
		start, open := strings.CutSuffix(segment, "*")
		switch {
		case strings.HasPrefix(segment, "*"):
			patterns[i] = "(.*)"
		case strings.HasPrefix(segment, ":") && segment != ":":
			patterns[i] = "([^/]+)"
		case open:
			patterns[i] = regexp.QuoteMeta(start) + ".*"
			continue
		default:
			patterns[i] = regexp.QuoteMeta(segment)
			continue
		}
		if path.names == nil {
			path.literal = strings.Join(segments[:i], "/") + "/"
		}
		path.names = append(path.names, cmp.Or(segment[1:], ":ext"))
	}
	if path.names != nil {
		path.pattern, _ = regexp.Compile("(?s)^" + strings.Join(patterns, "/") + "$") // a URI that is not UTF-8 matches nothing
	}
	return path
}

// match returns the values of the path's names, and whether it matches.
func (p routePath) match(path string) (parameters []string, ok bool) {
	switch {
	case p.pattern != nil:
		groups := p.pattern.FindStringSubmatch(path)
		return groups[min(1, len(groups)):], groups != nil
	case p.literal == p.uri:
		return nil, path == p.uri
	}
	return nil, strings.HasPrefix(path, p.literal)
}

// route aborts if the data plane has not been told the route.
func (r *Request) route(field string) *preparedRoute {
	if r.current.plugin.route == nil {
		r.abort("%s is not available: only a route's own code that names it gets it", field)
	}
	return r.current.plugin.route
}

// routeMatch is ctx.curr_req_matched.
func (r *Request) routeMatch() lua.Value {
	route := r.route("ctx.curr_req_matched")
	path, _ := r.hostVariable(ClientPath).(string)
	host, _ := r.variable("host").(string)
	matched := r.table("_method", r.hostVariable(ClientMethod))
	r.s.Step(len(route.hosts) + len(route.paths)*(1+len(path)))
	if at := slices.IndexFunc(route.hosts, func(pattern string) bool { return matchesHost(pattern, host) }); at >= 0 {
		r.s.Set(matched, "_host", route.hosts[at])
	}
	for _, candidate := range route.paths {
		if parameters, ok := candidate.match(path); ok {
			for i, value := range parameters {
				r.s.Set(matched, candidate.names[i], value)
			}
			r.s.Set(matched, "_path", candidate.uri)
			matched.Seal()
			return matched
		}
	}
	r.abort("ctx.curr_req_matched is not available: the decoded path matches none of the route's")
	return nil
}

func matchesHost(pattern, host string) bool {
	suffix, isWildcard := strings.CutPrefix(strings.ToLower(strings.TrimSuffix(pattern, ".")), "*")
	host = strings.TrimSuffix(host, ".")
	return host == suffix || (isWildcard && strings.HasSuffix(host, suffix))
}

// routeLabels is ctx.matched_route.value.labels.
func (r *Request) routeLabels() lua.Value {
	if labels := r.route("ctx.matched_route.value.labels").labels; labels != nil {
		return labels
	}
	return nil
}
