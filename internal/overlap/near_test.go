package overlap

import (
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestFindNear_AgreesWithFind(t *testing.T) {
	services := map[string]*musterv1.Service{"host": {Id: "host", Hosts: []string{"A.test."}}, "prefix": {Id: "prefix", PathPrefix: "/u/"}}
	var routes []*musterv1.Route
	for _, uri := range []string{"/u/:id", "/u/:user", "/:id", "/u/*", "/*rest", "/caf%C3%A9", "/café", "/a:b", "/a%3Ab"} {
		for _, hosts := range [][]string{nil, {"*"}, {"b.test", "a.test"}} {
			for _, service := range []string{"", "host", "prefix", "missing"} {
				routes = append(routes, &musterv1.Route{Uris: []string{"/other-" + uri + service, uri}, Hosts: hosts, ServiceId: service})
			}
		}
	}
	overlaps := 0
	for i, a := range routes {
		for _, b := range routes[:i] {
			a.Id, b.Id = "a", "b"
			all := []*musterv1.Resource{{Kind: &musterv1.Resource_Route{Route: a}}, {Kind: &musterv1.Resource_Route{Route: b}}}
			for _, s := range services {
				all = append(all, &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: s}})
			}
			got := FindNear([]*musterv1.Route{a}, slices.Values([]*musterv1.Route{a, b}), func(id string) *musterv1.Service { return services[id] })
			if overlaps += len(got); !slices.Equal(got, Find(all)) {
				t.Fatalf("%v and %v: %v, want %v", a, b, got, Find(all))
			}
		}
	}
	if overlaps == 0 {
		t.Error("no routes overlap")
	}
}
