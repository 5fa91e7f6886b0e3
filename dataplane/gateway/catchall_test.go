package gateway

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/musterhq/muster/internal/testseed"
	"github.com/musterhq/muster/wire"
)

// partsOf holds the routes of a catch-all in JSON, by the end of their part's name.
type partsOf map[string][]string

func (ps partsOf) part(name string) named {
	v := &routev3.VirtualHost{}
	for _, r := range ps[name] {
		v.Routes = append(v.Routes, fromJSON(&routev3.Route{}, r))
	}
	if ps[name] == nil {
		return gone(wire.CatchAllPartPrefix+name, v)
	}
	return res(wire.CatchAllPartPrefix+name, v)
}

// changing returns the head and some parts.
func (ps partsOf) changing(names ...string) []named {
	var digest wire.Digest
	for name := range ps {
		digest.Add(wire.PartDigest(wire.CatchAllPartPrefix+name, pack(ps.part(name).msg).GetValue()))
	}
	head := catchAll()
	head.msg.ProtoReflect().SetUnknown(wire.SealHead(nil, digest)) // which keeps its bytes
	all := []named{head}
	for _, name := range names {
		all = append(all, ps.part(name))
	}
	return all
}

func responding(status int, match string) string {
	return fmt.Sprintf(`{"match":{%s},"directResponse":{"status":%d}}`, match, status)
}

func TestCatchAll_PartsRouteAsTheUndividedForm(t *testing.T) {
	r := rand.New(rand.NewPCG(testseed.Value(), 0))
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	path := func(more ...string) (path string) {
		for range 1 + r.IntN(3) {
			path += "/" + pick(append(more, "a", "ab", "b", "B")...)
		}
		return path
	}
	match := func() string {
		return pick(
			fmt.Sprintf(`"prefix":%q`, path()+"/"), fmt.Sprintf(`"path":%q`, path()), fmt.Sprintf(`"safeRegex":{"regex":%q}`, path()+"/[^/]+"),
			fmt.Sprintf(`"prefix":%q,"caseSensitive":false`, path()+"/b"), `"prefix":"/","queryParameters":[{"name":"q","presentMatch":true}]`,
			fmt.Sprintf(`"prefix":"/","headers":[{"name":%q,"stringMatch":{"prefix":%q}}]`, wire.PathHeader, path()+"/"),
		)
	}
	divided, whole, parts, statuses := newLab(t), newLab(t), partsOf{}, map[int]bool{}
	for range 30 {
		changed := map[string]bool{}
		for range 1 + r.IntN(4) {
			name := pick("", "0", "00", "01", "1", "2", "3", "4", "5", "6")
			changed[name] = true
			delete(parts, name)
			for range r.IntN(8) {
				parts[name] = append(parts[name], responding(405+r.IntN(190), match()))
			}
		}
		divided.apply(parts.changing(slices.Collect(maps.Keys(changed))...)...)
		var routes []string
		for _, name := range slices.Sorted(maps.Keys(parts)) {
			routes = append(routes, parts[name]...)
		}
		whole.apply(catchAll(routes...))
		for range 20 {
			path := path("a;x", "c")
			stripped, target := header(wire.PathHeader, strings.ReplaceAll(path, ";x", "")), path+pick("", "", "", "?q")
			got, want := divided.do(http.MethodGet, target, stripped).status, whole.do(http.MethodGet, target, stripped).status
			statuses[got] = true
			if got != want {
				t.Fatalf("seed %d: %s gives %d, want %d, with %v", testseed.Value(), target, got, want, parts)
			}
		}
	}
	if len(statuses) < 20 {
		t.Errorf("the requests are too much alike: %v", statuses)
	}
}

func TestCatchAll_NoPartServesWithoutTheOthers(t *testing.T) {
	old := partsOf{"1": {responding(201, `"prefix":"/old"`)}}
	open := responding(200, `"prefix":"/"`)
	unsupported := partsOf{"1": {responding(401, `"safeRegex":{"regex":"/admin("}`)}, "2": {open}}
	guarded := partsOf{"1": {responding(401, `"prefix":"/admin"`)}, "2": {open}}
	for name, c := range map[string]struct {
		update  []named
		refusal string
	}{
		"a part is refused": {unsupported.changing("1", "2"), wire.CatchAllPartPrefix + `1": routes[0]`},
		"a part is missing": {guarded.changing("2"), "its parts are not those that its seal names"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, before := range []struct {
				resources  []named
				old, admin int
			}{{old.changing("1"), 201, 404}, {nil, 503, 503}} {
				l := newLab(t, before.resources...)
				if why := l.refuses(c.update...); !strings.Contains(why, c.refusal) {
					t.Errorf("the refusal is %s", why)
				}
				if old, admin := l.do(http.MethodGet, "/old").status, l.do(http.MethodGet, "/admin").status; old != before.old || admin != before.admin {
					t.Errorf("the statuses are %d and %d, want %d and %d", old, admin, before.old, before.admin)
				}
			}
		})
	}
	if why := newLab(t, catchAll()).refuses(old.part("1")); !strings.Contains(why, "without a head") {
		t.Errorf("a part alone: %s", why)
	}
}

func BenchmarkCatchAll_Match(b *testing.B) {
	const routes, perPart = 20000, 16
	g := &Gateway{filterTypes: filterTypes()}
	g.checker = newChecker(g.filterTypes)
	var all []string
	for i := range routes {
		all = append(all, responding(200, fmt.Sprintf(`"prefix":"/api/s%d/"`, i)))
	}
	all = append(all, responding(404, `"prefix":"/"`))
	whole, err := g.decodeVirtualHost(pack(catchAll(all...).msg))
	if err != nil {
		b.Fatal(err)
	}
	var parts []*routePart
	for chunk := range slices.Chunk(all, perPart) {
		name := fmt.Sprintf("%08d", len(parts))
		p, err := g.decodePart(name, pack(partsOf{name: chunk}.part(name).msg))
		if err != nil {
			b.Fatal(err)
		}
		parts = append(parts, p)
	}
	for name, host := range map[string]*virtualHost{"undivided": whole, "parts": {parts: newRouteParts().with(parts, nil)}} {
		b.Run(name, func(b *testing.B) {
			x := &exchange{path: "/api/s12345/orders/7"}
			b.ReportAllocs()
			for b.Loop() {
				if host.match(x).direct.status != http.StatusOK {
					b.Fatal("another route matches")
				}
			}
		})
	}
}
