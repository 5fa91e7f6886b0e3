package traffic

import (
	"testing"

	"github.com/musterhq/muster/internal/traffic/counts"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func TestOutcome_Cause(t *testing.T) {
	const gateway, application = musterv1.Responder_RESPONDER_GATEWAY, musterv1.Responder_RESPONDER_APPLICATION
	for o, want := range map[Outcome]counts.Cause{
		{Status: 500, Responder: responder("true")}:                          {Status: 500, Responder: application},
		{Status: 503, Truncated: true, Responder: responder("false")}:        {Status: 503, Responder: gateway},
		{Status: 503, Responder: responder("")}:                              {Status: 503},
		{Status: 200, Truncated: true, Responder: gateway}:                   {Status: 200, Truncated: true, Responder: application},
		{Status: 200, GRPCStatus: "14", Truncated: true, Responder: gateway}: {Status: 200, GRPCStatus: 14, Responder: gateway},
		{Status: 408, Truncated: true, Responder: gateway}:                   {Status: 408, Responder: gateway},
		{Status: 0, Responder: gateway}:                                      {},
	} {
		if got := o.cause(); got != want {
			t.Errorf("%+v: got %+v, want %+v", o, got, want)
		}
	}
}
