package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const unknownCause = "unknown"

// errorCause is requests that failed in the same way, in words.
type errorCause struct {
	status, responder string
	requests          uint64
}

// errorCauses returns the causes of a total, the most frequent first. What the counts lack gets the status rest.
func errorCauses(counts []*musterv1.ErrorCount, total uint64, rest string) (causes []errorCause) {
	responders := map[musterv1.Responder]string{musterv1.Responder_RESPONDER_GATEWAY: "gateway", musterv1.Responder_RESPONDER_APPLICATION: "application"}
	for _, c := range counts {
		cause := errorCause{fmt.Sprint(c.GetStatus()), cmp.Or(responders[c.GetResponder()], unknownCause), c.GetRequests()}
		switch {
		case c.GetStatus() == 0:
			cause.status, cause.responder = "no response", "nobody"
		case c.GetGrpcStatus() != 0:
			cause.status = fmt.Sprint("gRPC ", c.GetGrpcStatus())
		case c.GetTruncated():
			cause.status += " cut off"
		}
		causes, total = append(causes, cause), total-min(total, c.GetRequests())
	}
	if total > 0 {
		causes = append(causes, errorCause{rest, unknownCause, total})
	}
	slices.SortStableFunc(causes, func(a, b errorCause) int { return cmp.Compare(b.requests, a.requests) })
	return causes
}

// mainError describes the most frequent error, such as `503 by gateway`.
func mainError(f *musterv1.TrafficFigures) string {
	causes := errorCauses(f.GetErrorCounts(), f.GetErrors(), unknownCause)
	switch {
	case len(causes) == 0:
		return "-"
	case causes[0].status == unknownCause, causes[0].responder == "nobody":
		return causes[0].status
	}
	return causes[0].status + " by " + causes[0].responder
}

// errorsTable lists the errors and then the 4xx responses, if there are any.
func errorsTable(t *cmdline.Table, f *musterv1.TrafficFigures) {
	causes := append(errorCauses(f.GetErrorCounts(), f.GetErrors(), unknownCause), errorCauses(f.GetClientErrorCounts(), f.GetClientErrors(), "4xx")...)
	if len(causes) == 0 {
		return
	}
	t.Text("")
	t.Header("STATUS", "ANSWERED BY", "REQUESTS", "SHARE")
	for _, c := range causes {
		t.Row(c.status, c.responder, strconv.FormatUint(c.requests, 10), percentOf(c.requests, f.GetRequests()))
	}
	if slices.ContainsFunc(causes, func(c errorCause) bool { return c.responder == unknownCause }) {
		t.Text("Unknown: some data planes did not report the status of these responses.")
	}
}
