package counts

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// Buckets is the length of the latency histograms. Each bound is at least twice the one before.
const Buckets = 12

// Add adds a report to a sum. A report comes from another program, so no class may exceed its requests.
func Add(sum, t *musterv1.RouteTraffic) {
	n := t.GetRequests()
	sum.Requests += n
	sum.Errors += min(t.GetErrors(), n)
	sum.Denied += min(t.GetDenied(), n)
	sum.Refused += min(t.GetRefused(), n)
	sum.Redirected += min(t.GetRedirected(), n)
	sum.Classified += min(t.GetClassified(), n)
	sum.CountedMicros += t.GetCountedMicros()
	sum.Latency, sum.SuccessLatency = addHistogram(sum.GetLatency(), t.GetLatency()), addHistogram(sum.GetSuccessLatency(), t.GetSuccessLatency())
}

func addHistogram(sum, h []uint64) []uint64 {
	if len(sum) != Buckets {
		sum = make([]uint64, Buckets)
	}
	for i, n := range h {
		sum[min(i, Buckets-1)] += n
	}
	return sum
}
