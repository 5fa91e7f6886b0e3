package compile

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/pluginconfig"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// querySecrets begins the names of the secrets with the queries of clusters.
const querySecrets = wire.ExtensionSecrets + discovery.Plugin + "/"

// followsRegistry reports whether only data planes know the nodes of an upstream.
func followsRegistry(u *musterv1.Upstream) bool { return u.GetDiscoveryType() != "" }

// discover has a cluster take its endpoints from its own data plane, and returns the secret with the query. The id
// changes with the content, so that a changed query never gets the nodes of the old one.
func (u *upstream) discover(cluster *clusterv3.Cluster, sch scheme) Resource {
	config := assignment.Config{Query: discovery.QueryOf(u.Upstream), Form: u.form(sch)}
	sum := sha256.Sum256(pluginconfig.Encode(config))
	id := u.name + "/" + hex.EncodeToString(sum[:8])
	cluster.ClusterDiscoveryType = &clusterv3.Cluster_Type{Type: clusterv3.Cluster_EDS}
	cluster.EdsClusterConfig = &clusterv3.Cluster_EdsClusterConfig{ServiceName: id, EdsConfig: assignment.FromAgent()}
	return Resource{Key: Key{wire.SecretType, querySecrets + id}, Body: marshal(genericSecret(querySecrets+id, withRules(config)))}
}

// queryOf returns the query of a cluster that follows a registry.
func (c *Compiled) queryOf(cluster *clusterv3.Cluster) (q discovery.Query, found bool) {
	r, secret := c.effective(Key{wire.SecretType, querySecrets + cluster.GetEdsClusterConfig().GetServiceName()}), &tlsv3.Secret{}
	found = r != nil && proto.Unmarshal(r.Body, secret) == nil &&
		json.Unmarshal([]byte(secret.GetGenericSecret().GetSecret().GetInlineString()), &q) == nil
	return q, found
}
