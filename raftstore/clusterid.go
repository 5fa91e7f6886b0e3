package raftstore

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// Two clusters can have the same CA and server IDs, so certificates do not tell them apart. The cluster's ID does.
// A peer without an ID is accepted: it may be new, or may not have applied the entry with the ID yet.

const (
	// clusterIDKey is the key of the ID beside raft's votes. The state has the ID too, but after a start only once a
	// leader has been accepted.
	clusterIDKey = "ClusterID"
	// clusterProto, followed by the ID, is an ALPN name. It is negotiated only to refuse a connection.
	clusterProto = "muster-cluster/"
)

// proposingClusterID returns cmd, or a copy with a random ID if it gives a group [level.ClusterIDs]. The first ID
// in the log counts.
func proposingClusterID(cmd *musterv1.Command) *musterv1.Command {
	if level.Level(max(cmd.GetCreateGroup().GetLevel(), cmd.GetCommit().GetLevel())).Has(level.ClusterIDs) {
		cmd = proto.CloneOf(cmd)
		cmd.ClusterId = rand.Text()
	}
	return cmd
}

// restoredClusterID returns the cluster's ID after a restore: its own, or a new one if the backup has its first
// group with [level.ClusterIDs].
func restoredClusterID(backup, current *state.State) string {
	for g := range backup.Groups() {
		if g.View().Level().Has(level.ClusterIDs) {
			return cmp.Or(current.ClusterID(), rand.Text())
		}
	}
	return current.ClusterID()
}

func (s *Store) clusterID() string { return loadString(&s.cluster) }

func (s *Store) loadClusterID() error {
	id, err := s.log.Get([]byte(clusterIDKey))
	if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return fmt.Errorf("read the cluster's ID: %w", err)
	}
	s.cluster.Store(new(string(id)))
	return nil
}

// storeClusterID stores the state's ID if it is new. Only the state machine may call it.
func (s *Store) storeClusterID() {
	id := s.State().ClusterID()
	if id == "" || id == s.clusterID() {
		return
	}
	if err := s.log.write("storing the cluster's ID", func() error { return s.log.BoltStore.Set([]byte(clusterIDKey), []byte(id)) }); err == nil {
		s.cluster.Store(&id)
		s.logger.Info("the cluster has an ID", "cluster_id", id)
	}
}

// offeringCluster adds the ID, if there is one, to the configuration of a dialled connection.
func offeringCluster(config *tls.Config, id string) *tls.Config {
	if id != "" {
		config.NextProtos = append(config.NextProtos, clusterProto+id)
	}
	return config
}

// checkingCluster makes an accepted connection negotiate the peer's cluster if that is not the one with the ID, so
// that both ends can say why they refuse it.
func checkingCluster(config *tls.Config, id string) *tls.Config {
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		i := slices.IndexFunc(hello.SupportedProtos, func(name string) bool { return strings.HasPrefix(name, clusterProto) })
		if id != "" && i >= 0 && hello.SupportedProtos[i] != clusterProto+id {
			config.NextProtos = hello.SupportedProtos[i : i+1]
		}
		return config, nil
	}
	return config
}

var errOtherCluster = errors.New("belongs to another cluster; see docs/operate/servers.md#identity")

// otherCluster returns an error if the handshake has shown that the peer belongs to another cluster.
func (c *peerConn) otherCluster() error {
	if strings.HasPrefix(c.proto, clusterProto) {
		return fmt.Errorf("server %q %w", c.id, errOtherCluster)
	}
	return nil
}
