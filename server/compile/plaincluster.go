package compile

import (
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// clusterNameField is the first field of an encoded cluster.
const clusterNameField = 1

// plainCluster returns the encoded cluster of an upstream with default settings, without its name.
var plainCluster = sync.OnceValue(func() []byte {
	u := upstream{Upstream: &musterv1.Upstream{Nodes: []*musterv1.Node{{Host: "127.0.0.1"}}}, connect: defaultTimeout}
	return u.compile()[1].Body
})

// compilePlain is a shortcut to the result of compile, for the usual upstream: IP addresses and default settings.
// It returns nil for any other.
func (u *upstream) compilePlain() []Resource {
	if u.name == "" || u.tuning != noTuning || u.connect != defaultTimeout || !hasDefaultCluster(u.Upstream) {
		return nil
	}
	assignment, ips := u.assignment(scheme{})
	if !ips {
		return nil
	}
	rest := plainCluster()
	body := make([]byte, 0, protowire.SizeTag(clusterNameField)+protowire.SizeBytes(len(u.name))+len(rest))
	body = protowire.AppendString(protowire.AppendTag(body, clusterNameField, protowire.BytesType), u.name)
	return []Resource{{Key: Key{wire.EndpointType, u.name}, Body: marshal(assignment)}, {Key: Key{wire.ClusterType, u.name}, Body: append(body, rest...)}}
}

// hasDefaultCluster reports whether an upstream sets only fields that are known to leave its cluster as it is.
func hasDefaultCluster(u *musterv1.Upstream) bool {
	if len(priorities(u.GetNodes())) != 1 || picksOf(u) != picksOf(nil) {
		return false
	}
	known := &musterv1.Upstream{Id: u.Id, Name: u.Name, Desc: u.Desc, Labels: u.Labels, Nodes: u.Nodes, Timeout: u.Timeout, Retries: u.Retries}
	if u.GetType() == "roundrobin" {
		known.Type = u.Type
	}
	if u.GetScheme() == "http" {
		known.Scheme = u.Scheme
	}
	if u.GetPassHost() == "pass" {
		known.PassHost = u.PassHost
	}
	return proto.Size(known) == proto.Size(u)
}
