package main

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/resource"
)

// hosting is how the routes of a group divide hosts and paths. # stands for the number of a pair of routes.
type hosting struct {
	id string
	// host is empty for none. requestHost matches it.
	host, requestHost string
	byPath            bool
}

// prefix returns the start of a pair's paths. They sort from both ends inwards, so the first pairs have the same neighbours at
// every size. Otherwise a ratio would compare two parts of the catch-all, whose lengths are random.
func (h hosting) prefix(pair int) string {
	if !h.byPath {
		return ""
	}
	if pair%2 == 1 {
		pair = 999999 - pair
	}
	return fmt.Sprintf("/s%06d", pair)
}

// grouping is how routes belong to services and upstreams.
type grouping string

const (
	smallServices  grouping = "small"  // each pair has a service with its own nodes
	largeService   grouping = "large"  // all routes have the same service
	sharedUpstream grouping = "shared" // each pair has a service, and all services have the same upstream
)

// groupShape is the structure of a group at any size. Its routes come in pairs: one with a limit, and a guarded one whose id is
// derived from its name. No two have the same settings.
type groupShape struct {
	hosting  hosting
	grouping grouping
}

func groupShapes() (shapes []groupShape) {
	for _, h := range []hosting{
		{"hosts", "s#.example.com", "s#.example.com", false},
		{"onehost", gatewayHost, gatewayHost, true},
		{"wildcard", "*.example.com", "www.example.com", true},
		{"nohost", "", "www.example.com", true},
	} {
		for _, g := range []grouping{smallServices, largeService, sharedUpstream} {
			shapes = append(shapes, groupShape{h, g})
		}
	}
	return shapes
}

// smokeShapes have each hosting and each grouping.
func smokeShapes() []string {
	return []string{"hosts/small", "onehost/large", "wildcard/shared", "nohost/small"}
}

func (s groupShape) id() string      { return s.hosting.id + "/" + string(s.grouping) }
func (s groupShape) names() []string { return []string{s.id(), s.hosting.id, string(s.grouping)} }

// withNumber replaces # by a number.
func withNumber(text string, n int) string { return strings.ReplaceAll(text, "#", fmt.Sprint(n)) }

// hostsFields returns the field for the hosts of a pair, with a final comma, as its service and as its routes have it.
// It is the service's, unless the routes of one service differ in it.
func (s groupShape) hostsFields(pair int) (ofService, ofRoute string) {
	if s.hosting.host == "" {
		return "", ""
	}
	field := fmt.Sprintf(`"hosts": [%q], `, withNumber(s.hosting.host, pair))
	if s.grouping == largeService && strings.Contains(s.hosting.host, "#") {
		return "", field
	}
	return field, ""
}

// placeFields returns the fields that give a route the service and hosts of a pair.
func (s groupShape) placeFields(pair int) string {
	_, hosts := s.hostsFields(pair)
	if s.grouping == largeService {
		pair = 0
	}
	return fmt.Sprintf(`%s"service_id": %q`, hosts, serviceID(pair))
}

// nodeHolder returns the object that has the nodes of the first pair, and the path of the nodes, in the Admin API.
func (s groupShape) nodeHolder() (object, nodes string) {
	if s.grouping == sharedUpstream {
		return "upstreams/u0", "upstreams/u0/nodes"
	}
	return "services/s0", "services/s0/upstream/nodes"
}

// file returns a group as JSON, with an object on each line. There is a consumer and an upstream for every 20 routes.
func (s groupShape) file(size int) string {
	var services, routes, upstreams, consumers []string
	for i := range size / 2 {
		nodes := fmt.Sprintf(`"nodes": {"127.0.0.1:%d": 1}`, 1+i%65535)
		upstream := `"upstream": {` + nodes + `}`
		if s.grouping == sharedUpstream {
			upstream = `"upstream_id": "u0"`
		}
		if hosts, _ := s.hostsFields(i); i == 0 || s.grouping != largeService {
			services = append(services, fmt.Sprintf(`{"id": %q, %s%s}`, serviceID(i), hosts, upstream))
		}
		place, prefix, name := s.placeFields(i), s.hosting.prefix(i), fmt.Sprint("guarded-", i)
		routes = append(routes,
			fmt.Sprintf(`{"id": "r%d", %s, "uris": ["%s/a/*"], "plugins": {"limit-count": {"count": %d, "time_window": 60}}}`, i, place, prefix, 100+i),
			fmt.Sprintf(`{"id": %q, "name": %q, "desc": "new", %s, "uris": ["%s/b/*"], "plugins": {"ip-restriction": {"whitelist": ["10.0.%d.%d"]}}}`,
				resource.GeneratedID(name), name, place, prefix, i/256%256, i%256))
		if i%10 == 0 {
			upstreams = append(upstreams, fmt.Sprintf(`{"id": "u%d", %s}`, i, nodes))
			consumers = append(consumers, withNumber(`{"username": "c#", "plugins": {"key-auth": {"key": "key-#"}}}`, i))
		}
	}
	lines := func(objects []string) string { return "[\n" + strings.Join(objects, ",\n") + "\n]" }
	return fmt.Sprintf(`{"services": %s, "routes": %s, "upstreams": %s, "consumers": %s}`, lines(services), lines(routes), lines(upstreams), lines(consumers))
}
