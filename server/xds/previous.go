package xds

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/server/snapshot"
)

// From the next release on, every relay accepts the catch-all in parts.
const _ = uint(8 - release.Current)

// admitPrevious refuses a relay or agent of 0.7 that could not verify a snapshot, which may be nil. After this
// status code it keeps serving what it has.
func (st *stream) admitPrevious(snap *snapshot.Snapshot) error {
	if snap == nil || !st.previousRelay {
		return nil
	}
	if err := snap.CheckUndivided(); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	return nil
}
