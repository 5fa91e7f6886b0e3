package compile

import (
	"fmt"
	"strings"
	"testing"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
)

// guardedHost has a route and its guard for each prefix.
func guardedHost(routes int, prefix func(i int) string) *routev3.VirtualHost {
	v := &routev3.VirtualHost{Name: CatchAll, Domains: []string{"*"}, RequestHeadersToRemove: []string{"x-kept"}}
	for i := range routes {
		p := pattern{literal: prefix(i)}
		v.Routes = append(v.Routes, &routev3.Route{Name: p.literal, Match: p.match(), Action: notFoundAction()}, guard(p, &conditions{}))
	}
	v.Routes = append(v.Routes, notFoundRoute())
	return v
}

func TestVirtualHostForEnvoy_IsValidAndKeepsItsOtherFields(t *testing.T) {
	for format, wantParameters := range map[string]int{"/%03d": 0, "/api/s%03d/": 1, "/api/v1/s%03d/": 2} {
		listed := guardedHost(1000, func(i int) string { return fmt.Sprintf(format, i) })
		body, changed := VirtualHostForEnvoy(marshal(listed))
		indexed := &routev3.VirtualHost{}
		if err := proto.Unmarshal(body, indexed); err != nil || !changed {
			t.Fatalf("%s: changed is %t; %v", format, changed, err)
		}
		if err := indexed.ValidateAll(); err != nil {
			t.Errorf("%s: %v", format, err)
		}
		if len(body) > 2*proto.Size(listed) {
			t.Errorf("%s: %d bytes have become %d", format, proto.Size(listed), len(body))
		}
		if got := strings.Count(indexed.GetMatcher().GetMatcherList().String(), `;"`) - wantParameters/2; wantParameters > 0 && got != wantParameters {
			t.Errorf("%s: %d beginnings lead to the list for parameters, want %d", format, got, wantParameters)
		}
		if (indexed.GetMatcher().GetMatcherTree() != nil) != (wantParameters == 0) {
			t.Errorf("%s: the matcher is a %T", format, indexed.GetMatcher().GetMatcherType())
		}
		listed.Routes, indexed.Matcher = nil, nil
		if !proto.Equal(listed, indexed) {
			t.Errorf("%s: besides its matcher it has %v", format, indexed)
		}
	}
}

func TestVirtualHostForEnvoy_LeavesOthersAlone(t *testing.T) {
	numbered := func(i int) string { return fmt.Sprint("/", i) }
	own := guardedHost(100, numbered)
	own.Matcher = &xdsmatcherv3.Matcher{}
	for name, body := range map[string][]byte{
		"few routes":        marshal(guardedHost(15, numbered)),
		"a matcher":         marshal(own),
		"a malformed end":   append(marshal(guardedHost(100, numbered)), 0xff),
		"a malformed match": append(marshal(guardedHost(100, numbered)), field(virtualHostRoutesField, field(routeMatchField, []byte{0xff}))...),
		"very deep paths":   marshal(guardedHost(17, func(i int) string { return fmt.Sprint(strings.Repeat("/", 250), i) })),
	} {
		if _, changed := VirtualHostForEnvoy(body); changed {
			t.Errorf("a virtual host with %s is changed", name)
		}
	}
}
