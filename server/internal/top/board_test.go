package top

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// world is a leader with one group, in virtual time.
type world struct {
	*Board
	t         *testing.T
	now       time.Time
	g         *state.Group // nil while the server does not lead
	connected int
	counting  []uint32
	renewals  []*musterv1.TrafficWatch
}

func newWorld(t *testing.T, objects string) *world {
	t.Helper()
	w := &world{t: t, now: time.Unix(1e9, 0), connected: 1, counting: []uint32{1}}
	st, _ := state.New().Apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Level: state.GroupLevel}}})
	w.g, _ = st.Group("g")
	w.put(objects)
	w.Board = New(Config{
		Group:     func(string) (*state.Group, bool) { return w.g, w.g != nil },
		Connected: func(string) int { return w.connected },
		Renew:     func(watches []*musterv1.TrafficWatch) { w.renewals = append(w.renewals, watches...) },
		Now:       func() time.Time { return w.now },
	})
	return w
}

func (w *world) put(objects string) {
	w.t.Helper()
	file, problems := resource.Decoder{}.File("test.yaml", []byte("{"+objects+"}"))
	if len(problems) > 0 {
		w.t.Fatal(problems)
	}
	cmd := &musterv1.CommitCommand{}
	for _, r := range file.Resources {
		cmd.Changes = append(cmd.Changes, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	}
	after, err := state.Preview(w.g, cmd, "", nil)
	if err != nil {
		w.t.Fatal(err)
	}
	w.g = after.Group
}

// pass lets some seconds pass, with a report in each.
func (w *world) pass(seconds int, routes ...*musterv1.WatchedRoute) {
	for range seconds {
		w.now = w.now.Add(Tick)
		w.Add(&musterv1.WatchedTraffic{Group: "g", Routes: routes, DataPlanes: w.counting})
		w.Advance()
	}
}

// watch is pass while somebody polls. It returns the last response.
func (w *world) watch(seconds int, routes ...*musterv1.WatchedRoute) *musterv1.GetTrafficResponse {
	for range seconds {
		w.Get(&musterv1.GetTrafficRequest{Group: "g"})
		w.pass(1, routes...)
	}
	return w.Get(&musterv1.GetTrafficRequest{Group: "g"})
}

func fast(service, route string, n uint64) *musterv1.WatchedRoute {
	return &musterv1.WatchedRoute{Service: service, Route: route, Latency: []uint64{n}}
}

func text(resp *musterv1.GetTrafficResponse) string {
	out := []string{fmt.Sprint(resp.GetTotal().GetRequestsPerSecond())}
	for _, r := range append(resp.GetServices(), resp.GetRoutes()...) {
		out = append(out, fmt.Sprintf("%s=%v", display.Title(r.GetKey()), r.GetFigures().GetRequestsPerSecond()))
		if r.GetFigures().GetSharedRequests() > 0 {
			out[len(out)-1] += "*"
		}
	}
	return strings.Join(out, " ")
}

const shop = `services: [{name: shop, routes: [{name: cart, uri: /cart}, {id: pay, uri: /pay}]}, {id: blog, routes: [{id: post, uri: /post}]}]`

func TestBoard_SortsAndSelects(t *testing.T) {
	w := newWorld(t, shop)
	failing, slow := fast("shop", "pay", 2), &musterv1.WatchedRoute{Service: "blog", Route: "post", Latency: []uint64{5: 1}}
	failing.Errors = 1
	resp := w.watch(26, fast("shop", "cart", 7), failing, slow, fast("", "", 3), fast("unknown", "route", 1))
	if resp.GetUnroutedRequests() != 4*25 || len(resp.GetPoints()) != 3 || resp.GetPartial() || resp.GetTotal().GetErrors() != 25 {
		t.Errorf("got %v", resp)
	}
	if service := resp.GetRoutes()[0].GetService(); service.GetDisplayName() != "shop" {
		t.Errorf("the busiest route is of the service %v", service)
	}
	for want, req := range map[string]*musterv1.GetTrafficRequest{
		"14 service/shop=9 service/blog=1 route/cart=7 route/pay=2 route/post=1": {},
		"14 service/shop=9 route/pay=2":                                          {Limit: 1, Sort: musterv1.TrafficOrder_TRAFFIC_ORDER_ERRORS},
		"14 service/blog=1 route/post=1":                                         {Limit: 1, Sort: musterv1.TrafficOrder_TRAFFIC_ORDER_LATENCY},
		"9 route/cart=7 route/pay=2":                                             {Service: resp.GetServices()[0].GetKey().GetId()},
		"2":                                                                      {Route: "pay"},
	} {
		req.Group = "g"
		if got := text(w.Get(req)); got != want {
			t.Errorf("%v: got %q, want %q", req, got, want)
		}
	}
	if f := w.Get(&musterv1.GetTrafficRequest{Group: "g", Route: "post"}).GetTotal(); f.GetP50Ms() != 175 || f.GetP90Ms() != 235 {
		t.Errorf("the percentiles of requests between 100 and 250 ms: %v", f)
	}
}

func TestBoard_TellsApartWhatNamesAllow(t *testing.T) {
	long := strings.Repeat("é", 200)
	for _, c := range []struct {
		name, objects string
		counted       *musterv1.WatchedRoute
		want          string
	}{
		{"slashes", `services: [{id: "1", name: a/b, routes: [{id: x, name: c, uri: /x}]}, {id: "2", name: a, routes: [{id: z, name: b/c, uri: /z}]}]`, fast("a", "b/c", 1), "1 service/2=1 route/z=1"},
		{"a shared service name", `services: [{id: "1", name: a, routes: [{id: x, uri: /x}]}, {id: "2", name: a, routes: [{id: z, uri: /z}]}]`, fast("a", "z", 1), "1 service/2=1 route/z=1"},
		{"a shared route name", `services: [{id: a, routes: [{id: x, name: r, uri: /x}, {id: z, name: r, uri: /z}]}]`, fast("a", "r", 1), "1 service/a=1 route/x=1* route/z=1*"},
		{"both shared", `services: [{id: "1", name: a, routes: [{id: x, name: r, uri: /x}]}, {id: "2", name: a, routes: [{id: z, name: r, uri: /z}]}]`, fast("a", "r", 1), "1 service/1=1* service/2=1* route/x=1* route/z=1*"},
		{"no service", `routes: [{id: x, uri: /x}]`, fast("", "x", 1), "1 route/x=1"},
		{"what Envoy drops", `services: [{id: a, name: "-", routes: [{id: x, name: etc.., uri: /x}]}]`, fast("", "etc", 1), "1 service/a=1 route/x=1"},
		{"a long name", `routes: [{id: x, name: a` + long + `, uri: /x}]`, fast("", "a"+long, 1), "1 route/x=1"},
	} {
		if got := text(newWorld(t, c.objects).watch(6, c.counted)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestBoard_KeepsTheFiguresOfARenamedRoute(t *testing.T) {
	w := newWorld(t, `routes: [{id: x, name: old, uri: /x}]`)
	w.watch(10, fast("", "old", 1))
	w.put(`routes: [{id: x, name: new, uri: /x}]`)
	if got := text(w.watch(16, fast("", "new", 1))); got != "1 route/x=1" {
		t.Errorf("got %q", got)
	}
}

func TestBoard_SaysWhatItCovers(t *testing.T) {
	for _, c := range []struct {
		connected, counting, startsAfter int
		want                             string
	}{
		{2, 2, 1, "2 of 2, sample 1, partial false"},
		{0, 0, 1, "0 of 0, sample 1, partial true"},
		{3, 2, 10, "2 of 3, sample 1, partial true"},
		{1, 0, 10, "0 of 1, sample 1, partial true"},
		{1000, 190, 10, "190 of 1000, sample 5, partial true"},
	} {
		w := newWorld(t, shop)
		began := w.now
		w.connected, w.counting = c.connected, nil
		for i := range c.counting {
			w.counting = append(w.counting, uint32(i))
		}
		resp := w.watch(15) // all are idle
		got := fmt.Sprintf("%d of %d, sample %d, partial %t", resp.GetCoveredDataPlanes(), resp.GetConnectedDataPlanes(), resp.GetSample(), resp.GetPartial())
		if after := resp.GetCountingSince().AsTime().Sub(began); got != c.want || after != time.Duration(c.startsAfter)*time.Second || len(resp.GetPoints()) == 0 {
			t.Errorf("got %q after %s, want %+v", got, after, c)
		}
	}
}

func TestBoard_AGapStaysPartialWhileItIsInTheWindow(t *testing.T) {
	w := newWorld(t, shop)
	w.watch(20)
	w.counting = nil
	w.watch(10)
	w.counting = []uint32{1}
	if resp := w.watch(200); !resp.GetPartial() || resp.GetCoveredDataPlanes() != 1 {
		t.Errorf("got %v", resp)
	}
	if resp := w.watch(200); resp.GetPartial() || resp.GetUntil().AsTime().Sub(resp.GetSince().AsTime()) != 5*time.Minute {
		t.Errorf("got %v", resp)
	}
}

func TestBoard_EndsWatches(t *testing.T) {
	w := newWorld(t, shop)
	w.pass(60)
	if len(w.renewals) > 0 {
		t.Fatalf("nobody watches, but got %v", w.renewals)
	}
	w.watch(0)
	w.pass(100)
	if len(w.renewals) != 3 || len(w.Watches()) > 0 {
		t.Errorf("one call led to %v, and left %v", w.renewals, w.Watches())
	}
	if resp := w.watch(0); resp.GetCountingSince() != nil {
		t.Errorf("a new watch has %v", resp)
	}
	w.g = nil
	w.pass(1)
	if len(w.Watches()) > 0 {
		t.Errorf("a server that does not lead has %v", w.Watches())
	}
}

// manyRoutes returns n services with a route each, and requests for all of them.
func manyRoutes(n int) (objects string, counted []*musterv1.WatchedRoute) {
	services := make([]string, n)
	for i := range services {
		services[i] = fmt.Sprintf("{id: s%d, routes: [{id: r%[1]d, uri: /%[1]d}]}", i)
		counted = append(counted, fast(fmt.Sprint("s", i), fmt.Sprint("r", i), uint64(i+1)))
	}
	return "services: [" + strings.Join(services, ",") + "]", counted
}

func TestBoard_WatchedGroupsShareTheMemory(t *testing.T) {
	objects, counted := manyRoutes(100)
	w := newWorld(t, objects)
	for i := range 199 {
		w.watches[fmt.Sprint(i)] = &watch{id: fmt.Sprint(i), owner: w.g.ExistsSince(), asked: w.now, window: &window{}, connected: 2, began: w.now.Add(time.Hour)}
	}
	w.connected = 2 // so the others keep warming up
	w.counting = []uint32{1, 2}
	resp := w.watch(6, counted...)
	if resp.GetRoutesTotal() != 50 || resp.GetRoutes()[0].GetKey().GetId() != "r99" || resp.GetTotal().GetRequests() != 5*5050 || resp.GetOmittedRequests() != 5*1275 {
		t.Errorf("%d routes, %v in all, and %d omitted", resp.GetRoutesTotal(), resp.GetTotal(), resp.GetOmittedRequests())
	}
}

func TestBoard_BoundsFalseReports(t *testing.T) {
	w := newWorld(t, shop)
	w.watch(1)
	w.counting = nil
	var routes []*musterv1.WatchedRoute
	for i := range 11_000 {
		w.counting = append(w.counting, uint32(i))
		routes = append(routes, &musterv1.WatchedRoute{Route: fmt.Sprint(i), Errors: math.MaxUint64, ClientErrors: 1, Latency: []uint64{math.MaxUint64, 20: 1}})
	}
	w.pass(1, routes...)
	resp := w.watch(4)
	if total, g := resp.GetTotal(), w.watches["g"]; total.GetErrors()+total.GetClientErrors() != total.GetRequests() || resp.GetOmittedRequests() != 1000<<32 ||
		len(g.window.sums) != 1 || len(g.heard) > traffic.MaxCounting || resp.GetCoveredDataPlanes() != 1 {
		t.Errorf("got %v", resp)
	}
}

func TestBoard_AResponseCostsTheSameInALargeGroup(t *testing.T) {
	cost := func(n int) (allocations float64) {
		objects, counted := manyRoutes(n)
		w := newWorld(t, objects)
		w.watch(6, counted...)
		return testing.AllocsPerRun(10, func() {
			for _, req := range []*musterv1.GetTrafficRequest{{Group: "g"}, {Group: "g", Service: "s1"}, {Group: "g", Route: "r1"}} {
				w.Get(req)
			}
		})
	}
	if small, large := cost(50), cost(2000); large > 1.2*small {
		t.Errorf("%v allocations with 50 services, and %v with 2,000", small, large)
	}
}
