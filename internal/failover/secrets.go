package failover

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// ServersAuthor is the author of the revisions that the servers make themselves.
const ServersAuthor = "muster"

// OnlySecretsSince returns a group's current revision, and reports whether it differs from an earlier one only in secrets,
// such as renewed certificates. A write that was based on the earlier revision then holds for the current one.
// It reports false if the history does not tell.
func OnlySecretsSince(ctx context.Context, conn grpc.ClientConnInterface, group string, base uint64) (current uint64, only bool) {
	admin := musterv1.NewAdminServiceClient(conn)
	history, err := admin.ListRevisions(ctx, &musterv1.ListRevisionsRequest{Group: group, MaxChanges: new(uint32(0))})
	revisions := history.GetRevisions()
	// The history may have dropped the base, if that was a revision of secrets too.
	kept := slices.IndexFunc(revisions, func(r *musterv1.Revision) bool { return r.GetRevision() <= base })
	// Steps of rollouts and upgrades of the group change no object either.
	other := func(r *musterv1.Revision) bool { return r.GetAuthor() != ServersAuthor || r.GetRollout() != nil }
	if err != nil || kept <= 0 || slices.ContainsFunc(revisions[:kept], other) {
		return 0, false
	}
	current = revisions[0].GetRevision()
	diff, err := admin.DiffRevisions(ctx, &musterv1.DiffRevisionsRequest{Group: group, From: revisions[kept].GetRevision(), To: current, PageSize: 1})
	return current, err == nil && len(diff.GetChanges()) == 0
}
