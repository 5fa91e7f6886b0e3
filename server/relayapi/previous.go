package relayapi

import (
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Relays of 0.7 send batches and brief reports only to an upstream that says it accepts them. Later ones do not ask.
const _ = uint(8 - release.Current)

func announceReportForms(resp *musterv1.AttendResponse) {
	resp.AcceptsCohorts, resp.AcceptsBrief = true, true
}
