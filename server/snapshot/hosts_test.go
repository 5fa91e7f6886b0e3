package snapshot

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/wire"
)

const virtualHosts = wire.VirtualHostType

var deltaEnvoy, deltaGateway = View{Client: compile.ViewDelta, Envoy: true}, View{Client: compile.ViewDelta}

func hostWith(name string, routes int) Upsert {
	v := &routev3.VirtualHost{Name: name, Domains: []string{name}}
	for i := range routes {
		v.Routes = append(v.Routes, &routev3.Route{
			Name: "a route", Match: &routev3.RouteMatch{PathSpecifier: &routev3.RouteMatch_Prefix{Prefix: fmt.Sprint("/service/", i)}},
		})
	}
	body, _ := proto.Marshal(v) // it has only valid UTF-8
	return Upsert{Key: key(virtualHosts, name), Body: body, View: compile.ViewDelta, Origins: []resource.Key{{ID: name}}}
}

func hasRouteList(r *Resource) bool { return bytes.Contains(r.Body, []byte("RouteList")) }

func TestSet_OnlyEnvoysGetIndexedRoutes(t *testing.T) {
	small := Empty("g", 1).Apply(wire.NewVersion(1, 1), []Upsert{
		hostWith("m/small", 32), {Key: key(wire.RouteConfigurationType, "m"), Body: routeConfig("m", true)},
	}, nil)
	if small.Set(virtualHosts, deltaEnvoy) != small.Set(virtualHosts, deltaGateway) {
		t.Error("a set without an index is copied")
	}
	large := hostWith("m/large", 33)
	large.Version = "1.2.upstream" // a relay learns of it later
	s := small.Apply(wire.NewVersion(1, 5), []Upsert{large}, nil)
	for _, c := range []struct {
		typeURL, name string
		view          View
		want          bool
	}{
		{virtualHosts, "m/large", deltaEnvoy, true},
		{virtualHosts, "m/small", deltaEnvoy, false},
		{virtualHosts, "m/large", deltaGateway, false},
		{wire.RouteConfigurationType, "m", View{Client: compile.ViewSotW, Envoy: true}, true},
		{wire.RouteConfigurationType, "m", View{Client: compile.ViewSotW}, false},
		{wire.RelayedType, relayedName(compile.ViewDelta, large.Key), View{Relay: true}, false},
	} {
		if r, _ := s.Set(c.typeURL, c.view).Get(c.name); hasRouteList(r) != c.want {
			t.Errorf("%s in %+v: indexed is %t", c.name, c.view, !c.want)
		}
	}
	r, _ := s.Set(virtualHosts, deltaEnvoy).Get("m/large")
	if !strings.HasPrefix(r.Version, "1.2.") || r.Version == large.Version || !slices.Equal(r.Origins, large.Origins) {
		t.Errorf("the indexed host has the version %s and the origins %v", r.Version, r.Origins)
	}
	if !bytes.Equal(wire.ClosedVirtualHost(r.Body), wire.ClosedVirtualHost(large.Body)) {
		t.Error("the indexed host is closed differently")
	}
}

// Envoys ask for some revisions only, and sometimes late. Each set must be right, and lead to every later one.
func TestSet_IndexedHostsFollowTheCompiledOnes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		all, asked := []*Snapshot{Empty("g", 1).Apply(wire.NewVersion(1, 1), []Upsert{hostWith("m/a", 1)}, nil)}, map[int]*Set{}
		for rev := range uint64(rapid.IntRange(1, 20).Draw(t, "revisions")) {
			var up []Upsert
			var remove []compile.Key
			for _, name := range rapid.SliceOfNDistinct(rapid.SampledFrom([]string{"m/a", "m/b", "m/c", "m/d"}), 1, 2, rapid.ID).Draw(t, "names") {
				if routes := rapid.SampledFrom([]int{0, 0, 1, 2, 40, 41}).Draw(t, "routes"); routes > 0 {
					up = append(up, hostWith(name, routes))
				} else {
					remove = append(remove, key(virtualHosts, name))
				}
			}
			all = append(all, all[len(all)-1].Apply(wire.NewVersion(1, rev+2), up, remove))
			at := max(0, len(all)-rapid.SampledFrom([]int{1, 1, 2, 3}).Draw(t, "lag"))
			asked[at] = all[at].Set(virtualHosts, deltaEnvoy)
		}
		for at, set := range asked {
			compiled := all[at].Set(virtualHosts, deltaGateway)
			want, digest := map[string]string{}, wire.Digest{}
			for r := range compiled.All() {
				body, _ := compile.VirtualHostForEnvoy(r.Body)
				shown, _ := r.At()
				own := NewResource(virtualHosts, r.Name, shown, body)
				want[r.Name] = own.Version
				digest.Add(own.digest)
			}
			if set.Digest() != digest || set.Version() != compiled.Version() {
				t.Fatalf("snapshot %d has the set %s, of %s", at, set, compiled)
			}
			for earlier := -1; earlier < at; earlier++ {
				if held := versionsAfter(asked[earlier], set); !maps.Equal(held, want) {
					t.Fatalf("from snapshot %d to %d an Envoy has %v, want %v", earlier, at, held, want)
				}
				if asked[earlier] == nil {
					continue
				}
				got, same := changes(set.Changes(asked[earlier])), changes(compiled.Changes(all[earlier].Set(virtualHosts, deltaGateway)))
				if got != same {
					t.Fatalf("from snapshot %d to %d an Envoy gets %q, and a gateway %q", earlier, at, got, same)
				}
			}
		}
	})
}

// versionsAfter returns what a client has after the changes between two sets. from may be nil.
func versionsAfter(from, to *Set) map[string]string {
	held := map[string]string{}
	if from != nil {
		held = versionsAfter(nil, from)
	}
	for name, r := range to.Changes(from) {
		delete(held, name)
		if r != nil {
			held[name] = r.Version
		}
	}
	return held
}

func TestSet_IndexedHostsCostAsMuchAsTheChange(t *testing.T) {
	allocations := func(hosts int) float64 {
		var up []Upsert
		for i := range hosts {
			up = append(up, hostWith(fmt.Sprint("m/", i), 40))
		}
		s := Empty("g", 1).Apply(wire.NewVersion(1, 1), up, nil)
		return testing.AllocsPerRun(10, func() {
			before, rev := s.Set(virtualHosts, deltaEnvoy), s.Version().Revision
			s = s.Apply(wire.NewVersion(1, rev+1), []Upsert{hostWith("m/small", int(rev))}, nil)
			after := s.Set(virtualHosts, deltaEnvoy)
			if got := changes(after.Changes(before)); got != "+m/small" {
				t.Errorf("the change is %q", got)
			}
			if held, ok := after.Holds(Tally{n: before.Len(), fingerprint: before.fingerprint, names: before.names}); !ok || held != rev {
				t.Errorf("a returning Envoy of revision %d is taken for %d, %t", rev, held, ok)
			}
		})
	}
	if few, many := allocations(5), allocations(500); many > 2*few {
		t.Errorf("a change takes %v allocations beside 500 indexed hosts, and %v beside 5", many, few)
	}
}
