package counts

import (
	"cmp"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// maxCauses bounds a [Causes].
const maxCauses = 16

// Cause is how a request failed, as in musterv1.ErrorCount.
type Cause struct {
	Status, GRPCStatus uint32
	Truncated          bool
	Responder          musterv1.Responder
}

// Causes counts requests by their cause. It leaves out those beyond the first maxCauses causes.
type Causes []causeCount

type causeCount struct {
	Cause
	requests uint64
}

// Add adds requests.
func (cs *Causes) Add(c Cause, requests uint64) {
	if i := slices.IndexFunc(*cs, func(known causeCount) bool { return known.Cause == c }); i >= 0 {
		(*cs)[i].requests += requests
	} else if len(*cs) < maxCauses && requests > 0 {
		*cs = append(*cs, causeCount{c, requests})
	}
}

func (cs *Causes) addAll(other Causes) {
	for _, c := range other {
		cs.Add(c.Cause, c.requests)
	}
}

// Report returns the counts, the largest first.
func (cs *Causes) Report() (report []*musterv1.ErrorCount) {
	for _, c := range slices.SortedFunc(slices.Values(*cs), func(a, b causeCount) int {
		return cmp.Or(cmp.Compare(b.requests, a.requests), cmp.Compare(a.Status, b.Status), cmp.Compare(a.GRPCStatus, b.GRPCStatus), cmp.Compare(a.Responder, b.Responder))
	}) {
		report = append(report, &musterv1.ErrorCount{Status: c.Status, GrpcStatus: c.GRPCStatus, Truncated: c.Truncated, Responder: c.Responder, Requests: c.requests})
	}
	return report
}

// causesOf reads a report of another program, whose counts may not exceed total.
func causesOf(report []*musterv1.ErrorCount, total uint64) (cs Causes) {
	for _, c := range report[:min(len(report), maxCauses)] {
		requests := min(c.GetRequests(), total)
		cs.Add(Cause{Status: c.GetStatus(), GRPCStatus: c.GetGrpcStatus(), Truncated: c.GetTruncated(), Responder: c.GetResponder()}, requests)
		total -= requests
	}
	return cs
}
