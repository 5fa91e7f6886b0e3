package relayapi

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestAttend_RefusesARelayBeforeThePreviousRelease(t *testing.T) {
	s := service()
	attendAs := func(n release.Number) ([]*musterv1.AttendResponse, error) {
		report := &musterv1.RelayReport{Number: 1, Relays: []*musterv1.RelayState{{Id: "r", Level: uint32(n)}}}
		return served(t, s, false,
			hello(func(h *musterv1.RelayHello) { h.Version = n.String() }),
			&musterv1.AttendRequest{Request: &musterv1.AttendRequest_Report{Report: report}})
	}
	for _, old := range []release.Number{0, release.Previous - 1} {
		if _, err := attendAs(old); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "upgrade it") {
			t.Errorf("%s: %v", old, err)
		}
		if sent, err := attendAs(old); status.Code(err) != codes.FailedPrecondition || len(sent) > 0 {
			t.Errorf("%s again: %v after %d responses, so it would not back off", old, err, len(sent))
		}
	}
	for _, upgraded := range []release.Number{release.Previous, release.Current, release.Current + 1} {
		if sent, err := attendAs(upgraded); err != nil || !sent[0].GetAcceptsCohorts() || !sent[0].GetAcceptsBrief() {
			t.Errorf("%s: %v, %v", upgraded, sent, err)
		}
	}
}
