package chart

import (
	"context"
	"fmt"
	"log/slog"

	"google.golang.org/grpc"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// removeLostServers removes the voters that run on an empty volume, so that they can join again as new
// servers. The cluster refuses a removal that would cost its quorum.
func removeLostServers(ctx context.Context, conn *grpc.ClientConn, logger *slog.Logger) error {
	cluster := musterv1.NewClusterServiceClient(conn)
	list, err := cluster.ListPeers(ctx, &musterv1.ListPeersRequest{})
	if err != nil {
		return fmt.Errorf("list the servers: %w", err)
	}
	for _, peer := range list.GetPeers() {
		if !lost(peer) {
			continue
		}
		if _, err := cluster.RemovePeer(ctx, &musterv1.RemovePeerRequest{Id: peer.GetId()}); err != nil {
			return fmt.Errorf("remove server %s, which has lost its data: %w", peer.GetId(), err)
		}
		logger.Warn("removed a server that has lost its data; it will join again", "server", peer.GetId())
	}
	return nil
}

// lost reports whether a voter responds and has neither log nor snapshot. It had one when it got its vote.
func lost(peer *musterv1.Peer) bool {
	return peer.GetVoter() && peer.GetReachable() && peer.GetLastIndex() == 0 && peer.GetAppliedIndex() == 0
}

// checkUpgraded fails while a server is of an earlier release than this program. Unreachable servers do
// not count: they restart with the new image, and must not block new Envoy pods until then.
func checkUpgraded(peers []*musterv1.Peer) error {
	for _, peer := range peers {
		if peer.GetReachable() && peer.GetLevel() < uint32(release.Current) {
			return fmt.Errorf("waiting until server %s is upgraded", peer.GetId())
		}
	}
	return nil
}
