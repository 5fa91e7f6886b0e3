package fleet

import (
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds/session"
)

// isResync reports whether a reported rejection is only a resync. Servers and relays of 4413781
// report those, too.
func isResync(t *musterv1.TurnedAway) bool {
	return t.GetReason() == status.Convert(session.ErrResync).Message()
}
