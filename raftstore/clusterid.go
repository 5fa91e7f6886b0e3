package raftstore

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/manual"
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

// proposingClusterID returns cmd, or a copy with a random ID if it creates or raises a group. The first ID
// in the log counts.
func proposingClusterID(cmd *musterv1.Command) *musterv1.Command {
	if max(cmd.GetCreateGroup().GetLevel(), cmd.GetCommit().GetLevel()) == state.GroupLevel {
		cmd = proto.CloneOf(cmd)
		cmd.ClusterId = rand.Text()
	}
	return cmd
}

// ensureClusterID commits an ID before a backup is restored. It cannot come with the restored state, which raft
// installs on the leader before it is committed.
func (s *Store) ensureClusterID(ctx context.Context) error {
	if s.State().ClusterID() != "" {
		return nil
	}
	_, err := s.Apply(ctx, &musterv1.Command{Author: "muster", ClusterId: rand.Text()})
	return err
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

// storeClusterID stores a committed ID if it is new. A failed write ends the process.
func (s *Store) storeClusterID(id string) {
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

// checkingCluster records the ID that the peer of an accepted connection offers. If it differs from id, the
// handshake negotiates the peer's, so that both ends can say why they refuse the connection.
func (c *peerConn) checkingCluster(config *tls.Config, id string) *tls.Config {
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		for _, name := range hello.SupportedProtos {
			if offered, found := strings.CutPrefix(name, clusterProto); found {
				c.cluster = offered
			}
		}
		if c.differsFrom(id) {
			config.NextProtos = []string{clusterProto + c.cluster}
		}
		return config, nil
	}
	return config
}

func (c *peerConn) differsFrom(id string) bool { return id != "" && c.cluster != "" && c.cluster != id }

var errOtherCluster = errors.New("belongs to another cluster; see " + manual.URL("docs/operate/servers.md#identity"))

// otherCluster returns an error if the handshake has shown that the peer belongs to another cluster.
func (c *peerConn) otherCluster() error {
	if strings.HasPrefix(c.proto, clusterProto) {
		return fmt.Errorf("server %q %w", c.id, errOtherCluster)
	}
	return nil
}
