package listing

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

func parse[M proto.Message](t *testing.T, m M, text string) M {
	t.Helper()
	if err := protojson.Unmarshal([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestSearch_Resource(t *testing.T) {
	route := parse(t, &musterv1.Resource{}, `{"route": {"id": "r1", "name": "Checkout", "hosts": ["shop.example.com"], "uris": ["/cart/*"],
		"desc": "see https://jo:hunter2@wiki.example.com", "labels": {"team": "pay"}, "plugins": {"csrf": {"key": "topsecret"}},
		"upstream": {"nodes": [{"host": "10.0.0.7", "port": 8080}]}}}`)
	for query, want := range map[string]bool{
		"": true, "CHECK": true, "op.exa": true, "/cart": true, "team=pay": true, "csrf": true, "0.7:8080": true, "wiki": true, "cart shop": true,
		"cart blog": false, "team=shop": false, "topsecret": false, "hunter": false, "r1checkout": false,
	} {
		if got := NewSearch(query).Resource(state.View{}, route); got != want {
			t.Errorf("%q: %t", query, got)
		}
	}
}

func TestSearch_FindsAQueryToARegistry(t *testing.T) {
	route := parse(t, &musterv1.Resource{}, `{"route": {"id": "r1", "upstream": {"discovery_type": "consul", "service_name": "orders"}}}`)
	for query, want := range map[string]bool{"orders": true, "consul:orders": true, "nacos:orders": false} {
		if got := NewSearch(query).Resource(state.View{}, route); got != want {
			t.Errorf("%q: %t", query, got)
		}
	}
}

func TestPage_IsNotShiftedByChanges(t *testing.T) {
	key := func(s string) string { return s }
	first, token, _ := Page([]string{"a", "b", "c", "d"}, key, 2, "")
	second, last, err := Page([]string{"c", "d"}, key, 2, token)
	if got := fmt.Sprint(first, second); got != "[a b] [c d]" || last != "" || err != nil {
		t.Errorf("%s, %q, %v", got, last, err)
	}
	for _, token := range []string{"!", "YWJj"} {
		if _, _, err := Page([]string{"a"}, key, 1, token); err == nil {
			t.Errorf("the token %q was accepted", token)
		}
	}
}

func fleet(t *testing.T) *musterv1.ListDataPlanesResponse {
	const refusal = `{"resource_name": "%s", "objects": [{"kind": "KIND_ROUTE", "id": "pay"}]}`
	resp := parse(t, &musterv1.ListDataPlanesResponse{}, `{"data_planes": [
		{"group": "g", "id": "a", "state": 1, "user_agent": "envoy/1"},
		{"group": "g", "id": "b", "state": 4, "user_agent": "envoy/1", "offline_reason": 2, "hops": [{"relay": "b"}], "agent": true},
		{"group": "g", "id": "c", "state": 3, "user_agent": "envoy/2", "hops": [{"relay": "north"}, {"relay": "c"}], "agent": true,
			"refusals": [`+fmt.Sprintf(refusal, "y")+`, `+fmt.Sprintf(refusal, "x")+`]},
		{"group": "g", "id": "d", "state": 2, "user_agent": "envoy/2", "hops": [{"relay": "north"}]},
		{"group": "h", "id": "a", "state": 1, "user_agent": "envoy/2", "hops": [{"relay": "north"}]}
	], "relays": [{"id": "b", "agent": true}, {"id": "north"}]}`)
	resp.DataPlanes[0].AckedAt = timestamppb.New(time.Unix(100, 25e6))
	resp.DataPlanes[4].AckedAt, resp.DataPlanes[4].ConnectedAt = timestamppb.New(time.Unix(300, 0)), timestamppb.New(time.Unix(299, 0))
	return resp
}

func list(t *testing.T, req *musterv1.ListDataPlanesRequest) *musterv1.ListDataPlanesResponse {
	t.Helper()
	resp := fleet(t)
	if err := DataPlanes(req, resp, func(string) time.Time { return time.Unix(100, 0) }); err != nil {
		t.Fatal(err)
	}
	return resp
}

func TestDataPlanes_FiltersAndPages(t *testing.T) {
	for query, want := range map[string]string{
		`{}`:                      "ga gb gc gd ha",
		`{"worst_first": true}`:   "gc gd gb ga ha",
		`{"states": [3, 2]}`:      "gc gd",
		`{"relay": ""}`:           "ga gb",
		`{"relay": "north"}`:      "gc gd ha",
		`{"version": "envoy/1"}`:  "ga gb",
		`{"search": "route/PAY"}`: "gc",
	} {
		for size := range uint32(4) {
			req := parse(t, &musterv1.ListDataPlanesRequest{}, query)
			req.PageSize = size
			var got []string
			for more := true; more; more = req.GetPageToken() != "" {
				resp := list(t, req)
				for _, dp := range resp.GetDataPlanes() {
					got = append(got, dp.GetGroup()+dp.GetId())
				}
				req.PageToken = resp.GetNextPageToken()
				if int(resp.GetTotal()) != len(strings.Fields(want)) || (size > 0 && len(resp.GetDataPlanes()) > int(size)) {
					t.Errorf("%s: %v", query, resp)
				}
			}
			if !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("%s in pages of %d: %s, want %s", query, size, got, want)
			}
		}
	}
}

func TestDataPlanes_FacetsIgnoreTheirOwnFilter(t *testing.T) {
	got := list(t, parse(t, &musterv1.ListDataPlanesRequest{}, `{"facets": true, "states": [3, 4], "relay": "north"}`)).GetFacets()
	want := parse(t, &musterv1.DataPlaneFacets{}, `{
		"states": {"synced": 1, "stale": 1, "nacked": 1}, "relays": {"": 1, "north": 1}, "versions": {"envoy/2": 1},
		"refusals": [{"group": "g", "data_planes": 1, "refusal": {"resource_name": "x", "objects": [{"kind": "KIND_ROUTE", "id": "pay"}]}}]}`)
	if !proto.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}

func TestDataPlanes_Compact(t *testing.T) {
	want := parse(t, &musterv1.ListDataPlanesResponse{}, `{"total": 5, "relays": [{"id": "north"}], "blocks": [
		{"group": "g", "ids": ["a", "b"], "states": "14", "acked_after_ms": [25, -1]},
		{"group": "g", "relay": "north", "ids": ["c", "d"], "states": "32", "acked_after_ms": [-1, -1]},
		{"group": "h", "relay": "north", "ids": ["a"], "states": "1", "acked_after_ms": [-1]}]}`)
	if got := list(t, &musterv1.ListDataPlanesRequest{Compact: true}); !proto.Equal(got, want) {
		t.Errorf("got %v\nwant %v", got, want)
	}
}
