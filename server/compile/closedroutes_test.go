package compile

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/wire"
)

// hostWithGuards encodes routes that are written as PREFIX=GUARDS.
func hostWithGuards(routes []string) []byte {
	host := &routev3.VirtualHost{Name: CatchAll, Domains: []string{"*"}}
	for _, text := range routes {
		prefix, guards, _ := strings.Cut(text, "=")
		route := &routev3.Route{Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: prefix}}, Action: notFoundAction()}
		setSlashesMark(route, map[string]string{wire.GuardsKey: guards})
		host.Routes = append(host.Routes, route)
	}
	return marshal(host)
}

// guardsAt returns the guards of a path's route, "closed", or "" without a route.
func guardsAt(t interface{ Fatal(...any) }, body []byte, path string) string {
	var host routev3.VirtualHost
	if err := proto.Unmarshal(body, &host); err != nil {
		t.Fatal(err)
	}
	for _, r := range host.GetRoutes() {
		switch {
		case !strings.HasPrefix(path, r.GetMatch().GetPrefix()):
		case r.GetDirectResponse().GetStatus() == 503:
			return "closed"
		default:
			return r.GetMetadata().GetFilterMetadata()[wire.SlashesFilter].GetFields()[wire.GuardsKey].GetStringValue()
		}
	}
	return ""
}

func TestCloseRoutes_LeavesOpenOnlyWhatBothRevisionsGuardAlike(t *testing.T) {
	paths := []string{"/a/b", "/a", "/b", "/c", "/"}
	routes := rapid.Custom(func(t *rapid.T) (routes []string) {
		for _, prefix := range paths {
			if guards := rapid.SampledFrom([]string{"", "x", "x", "y"}).Draw(t, prefix); guards != "" || prefix == "/" {
				routes = append(routes, prefix+"=g"+guards)
			}
		}
		if rapid.IntRange(0, 4).Draw(t, "priorities") == 0 {
			slices.Reverse(routes[:len(routes)-1])
		}
		return routes
	})
	rapid.Check(t, func(t *rapid.T) {
		old, now := routes.Draw(t, "held"), routes.Draw(t, "next")
		held, next := hostWithGuards(old), hostWithGuards(now)
		closed := CloseRoutes(held, next, AnyGuards)
		if (closed == nil) != slices.Equal(old, now) {
			t.Fatalf("closed: %v", closed)
		}
		if closed == nil {
			return
		}
		for _, path := range paths {
			before, after := guardsAt(t, held, path), guardsAt(t, next, path)
			for _, body := range [][]byte{closed.Before, closed.After} {
				if got := guardsAt(t, body, path); got != "closed" && (got != before || got != after) {
					t.Fatalf("%s has %q between %q and %q", path, got, before, after)
				}
			}
		}
		// A session compares again after each step, and must come to an end.
		if again := CloseRoutes(closed.Before, next, AnyGuards); !closed.ClosesMore || again.ClosesMore || !bytes.Equal(again.After, closed.After) {
			t.Fatalf("closes more at first: %t, and again: %t", closed.ClosesMore, again.ClosesMore)
		}
	})
}

func TestCloseRoutes_LeavesNeighboursOpen(t *testing.T) {
	closed := CloseRoutes(hostWithGuards([]string{"/a=x", "/b=x", "/c=x", "/=x"}), hostWithGuards([]string{"/a=x", "/b=y", "/c=x", "/=y"}), AnyGuards)
	for path, want := range map[string]string{"/a": "x", "/b": "closed", "/c": "x", "/d": "closed"} {
		if got := guardsAt(t, closed.After, path); got != want {
			t.Errorf("%s has %q, want %q", path, got, want)
		}
	}
}

func TestDomainsOfName_InvertsTheName(t *testing.T) {
	for _, path := range []string{"", "/orders", "/orders/items", "/a|b"} {
		if got, want := DomainsOfName(virtualHostName("shop.test", path)), nodeDomains("shop.test", path); !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", path, got, want)
		}
	}
	if got := DomainsOfName(CatchAll); got != nil {
		t.Errorf("the catch-all has %q", got)
	}
}
