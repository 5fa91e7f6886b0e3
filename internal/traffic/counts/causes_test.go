package counts

import (
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestSums_CausesAreBoundedAndNeverExceedTheErrors(t *testing.T) {
	var sums Sums
	add := func(errors uint64, counts ...*musterv1.ErrorCount) {
		sums.Add(&musterv1.WatchedTraffic{Routes: []*musterv1.WatchedRoute{{Route: "r", Errors: errors, Latency: []uint64{errors}, ErrorCounts: counts}}})
	}
	add(7) // without causes
	add(5, &musterv1.ErrorCount{Status: 503, Requests: 1 << 60}, &musterv1.ErrorCount{Status: 504, Requests: 1})
	for status := range uint32(1000) {
		add(1, &musterv1.ErrorCount{Status: 1000 + status, Requests: 1})
	}
	add(2, &musterv1.ErrorCount{Status: 503, Requests: 2})
	route := sums.Report("g").GetRoutes()[0]
	counts := route.GetErrorCounts()
	if route.GetErrors() != 1014 || len(counts) != maxCauses || counts[0].GetStatus() != 503 || counts[0].GetRequests() != 7 || counts[1].GetStatus() != 1000 {
		t.Errorf("got %v", route)
	}
}
