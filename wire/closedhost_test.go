package wire_test

import (
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/wire"
)

func TestClosedVirtualHost(t *testing.T) {
	domains := []string{"a.test/x", "a.test/x/*"}
	body, err := proto.Marshal(&routev3.VirtualHost{Name: "m/a", Domains: domains, Routes: []*routev3.Route{{Name: "bad"}}, RequestHeadersToRemove: []string{"x"}})
	if err != nil {
		t.Fatal(err)
	}
	got, want := &routev3.VirtualHost{}, &routev3.VirtualHost{Name: "m/a", Domains: domains, Routes: []*routev3.Route{{
		Match:  &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: "/"}},
		Action: &routev3.Route_DirectResponse{DirectResponse: &routev3.DirectResponseAction{Status: 503}},
	}}}
	if err := proto.Unmarshal(wire.ClosedVirtualHost(body), got); err != nil || !proto.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, body := range [][]byte{nil, body[:5], body[:len(body)-1]} {
		if closed := wire.ClosedVirtualHost(body); closed != nil {
			t.Errorf("%q gives %q", body, closed)
		}
	}
}
