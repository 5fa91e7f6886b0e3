package listing

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// indexed is a group with an index by name.
type indexed struct {
	t     *testing.T
	state *state.State
	index Index
	now   int64
}

func newIndexed(t *testing.T) *indexed {
	x := &indexed{t: t, state: state.New()}
	x.create()
	return x
}

func (x *indexed) apply(cmd *musterv1.Command) {
	x.t.Helper()
	x.now++
	cmd.Time = timestamppb.New(time.Unix(x.now, 0))
	var result state.Result
	if x.state, result = x.state.Apply(cmd); result.Err != nil {
		x.t.Fatal(result.Err)
	}
}

func (x *indexed) create() {
	x.apply(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{Id: "g", Name: "g", HistoryLimit: 5, Level: state.GroupLevel}}})
}

func (x *indexed) commit(changes ...*musterv1.Change) {
	x.t.Helper()
	x.apply(&musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "g", Changes: changes}}})
}

func (x *indexed) group() *state.Group {
	g, _ := x.state.Group("g")
	return g
}

// service returns a service whose id is derived from seed.
func service(seed, name string) *musterv1.Change {
	s := &musterv1.Service{Id: resource.GeneratedID(seed), Name: name}
	return &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Service{Service: s}}}}
}

func removal(seed string) *musterv1.Change {
	return &musterv1.Change{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: resource.GeneratedID(seed)}}}
}

func names(entries []*state.Entry) string {
	var all []string
	for _, e := range entries {
		all = append(all, display.Name(e.Resource))
	}
	return strings.Join(all, " ")
}

func (x *indexed) page(req *musterv1.ListResourcesRequest) (string, *musterv1.ListResourcesResponse) {
	x.t.Helper()
	req.Order = musterv1.ListOrder_LIST_ORDER_NAME
	resp := &musterv1.ListResourcesResponse{}
	entries, err := x.index.Page(x.group(), []musterv1.Kind{musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE}, req, resp)
	if err != nil {
		x.t.Fatal(err)
	}
	return names(entries), resp
}

func TestIndex_PagesContinueAtTheCurrentRevision(t *testing.T) {
	for descending, want := range map[bool][]string{
		false: {"0/7 a1 A2 a10", "3/7 b c d", "3/6 c d e", "0/6 a1 A2 a10"},
		true:  {"0/7 f e d", "3/7 c b a10", "3/6 c a10 A2", "0/6 f e d"},
	} {
		x := newIndexed(t)
		for _, name := range strings.Fields("e a10 c A2 f a1 d b") {
			x.commit(service(name, name))
		}
		x.commit(removal(map[bool]string{false: "f", true: "a1"}[descending]))
		var got []string
		page := func(token string) *musterv1.ListResourcesResponse {
			text, resp := x.page(&musterv1.ListResourcesRequest{PageSize: 3, PageToken: token, Descending: descending})
			got = append(got, fmt.Sprint(resp.GetOffset(), "/", resp.GetTotal(), " ", text))
			return resp
		}
		second := page("").GetNextPageToken()
		page(second)
		x.commit(removal("b"))
		last := page(second)
		if first := page(last.GetPreviousPageToken()); !slices.Equal(got, want) || last.GetNextPageToken() != "" || first.GetPreviousPageToken() != "" {
			t.Errorf("descending %t: got %q, want %q; the last page is %v, the first %v", descending, got, want, last, first)
		}
	}
}

func TestIndex_AnEmptiedPageLeadsBack(t *testing.T) {
	x := newIndexed(t)
	x.commit(service("a", "a"), service("b", "b"), service("c", "c"))
	_, first := x.page(&musterv1.ListResourcesRequest{PageSize: 2})
	x.commit(removal("b"), removal("c"))
	text, second := x.page(&musterv1.ListResourcesRequest{PageSize: 2, PageToken: first.GetNextPageToken()})
	if before, _ := x.page(&musterv1.ListResourcesRequest{PageSize: 2, PageToken: second.GetPreviousPageToken()}); text != "" || before != "a" {
		t.Errorf("the second page has %q, and the one before %q", text, before)
	}
	for _, token := range []string{"!", "YWJj", first.GetNextPageToken()} {
		req := &musterv1.ListResourcesRequest{Order: musterv1.ListOrder_LIST_ORDER_EXPIRY, PageToken: token}
		if _, err := new(Index).Page(x.group(), nil, req, second); !errors.Is(err, ErrToken) {
			t.Errorf("the token %q: %v", token, err)
		}
	}
}

func TestIndex_EqualsAFreshSortAfterAnyChanges(t *testing.T) {
	x, random := newIndexed(t), rand.New(rand.NewPCG(1, 2))
	for step := range 1000 {
		seed := fmt.Sprint(random.IntN(20))
		_, exists := x.group().View().Get(resource.KeyFromProto(removal(seed).GetDelete()))
		switch n := random.IntN(50); {
		case n == 0:
			x.apply(&musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "g", Force: true}}})
			x.create()
		case n < 15 && exists:
			x.commit(removal(seed))
		default:
			x.commit(service(seed, fmt.Sprint("s", random.IntN(15))))
		}
		if random.IntN(4) > 0 { // sometimes for longer than the history
			continue
		}
		req, view := &musterv1.ListResourcesRequest{Counts: true}, x.group().View()
		got, resp := x.page(req)
		want, _ := InOrder(view, view.Entries(), []musterv1.Kind{musterv1.Kind_KIND_SERVICE}, req, &musterv1.ListResourcesResponse{})
		if got != names(want) || int(resp.GetCounts()["service"]) != view.Len() {
			t.Fatalf("step %d: got %q and %v, want %q", step, got, resp.GetCounts(), names(want))
		}
	}
}

func TestIndex_APageAfterAChangeAllocatesTheSameInALargeGroup(t *testing.T) {
	allocations := func(services int) float64 {
		x := newIndexed(t)
		var changes []*musterv1.Change
		for i := range services {
			changes = append(changes, service(fmt.Sprint(i), fmt.Sprint("s", i)))
		}
		x.commit(changes...)
		return testing.AllocsPerRun(10, func() {
			x.commit(service("0", fmt.Sprint("renamed", x.now)))
			x.page(&musterv1.ListResourcesRequest{PageSize: 100, Counts: true})
		})
	}
	if small, large := allocations(200), allocations(2000); large > 1.5*small {
		t.Errorf("%.0f allocations with 200 services, and %.0f with 2,000", small, large)
	}
}

func TestSearch_FindsWhatARouteInherits(t *testing.T) {
	x, owner := newIndexed(t), service("harbour", "harbour")
	s := owner.GetPut().GetService()
	s.Hosts, s.PathPrefix = []string{"quay.test"}, "/v2/"
	route := func(name string, hosts ...string) *musterv1.Change {
		r := &musterv1.Route{Id: resource.GeneratedID(name), Name: name, ServiceId: s.GetId(), Hosts: hosts, Uris: []string{"/" + name}}
		return &musterv1.Change{Action: &musterv1.Change_Put{Put: &musterv1.Resource{Kind: &musterv1.Resource_Route{Route: r}}}}
	}
	x.commit(owner, route("cranes"), route("tugs", "sea.test"))
	for query, want := range map[string]string{
		"quay.test": "harbour cranes", "sea": "tugs", "harbour": "harbour cranes tugs", "/v2/tugs": "tugs",
		s.GetId(): "harbour cranes tugs", resource.GeneratedID("tugs")[:8]: "tugs", s.GetId()[:4]: "",
	} {
		if got, resp := x.page(&musterv1.ListResourcesRequest{Search: query}); got != want || int(resp.GetTotal()) != len(strings.Fields(want)) {
			t.Errorf("%s: got %q of %d, want %q", query, got, resp.GetTotal(), want)
		}
	}
}

func TestIndex_APageOfAnOlderStateIsComplete(t *testing.T) {
	x := newIndexed(t)
	x.commit(service("a", "a"), service("b", "b"))
	older := x.state
	x.commit(removal("a"), service("c", "c"), service("d", "d"))
	x.page(&musterv1.ListResourcesRequest{})
	x.state = older
	if got, resp := x.page(&musterv1.ListResourcesRequest{}); got != "a b" || resp.GetTotal() != 2 {
		t.Errorf("got %q of %d", got, resp.GetTotal())
	}
}
