package probesocket

import (
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

const matchName = "probes"

func criteria() *structpb.Struct {
	return &structpb.Struct{Fields: map[string]*structpb.Value{matchName: structpb.NewBoolValue(true)}}
}

// Set makes the active checks of a cluster connect through a socket.
func Set(c *clusterv3.Cluster, socket *corev3.TransportSocket) {
	c.TransportSocketMatches = []*clusterv3.Cluster_TransportSocketMatch{{Name: matchName, Match: criteria(), TransportSocket: socket}}
	for _, check := range c.GetHealthChecks() {
		check.TransportSocketMatchCriteria = criteria()
	}
}

// Of returns the socket of a cluster's only active check, if the cluster has one for that check and no other besides its default.
func Of(c *clusterv3.Cluster) *corev3.TransportSocket {
	matches, checks := c.GetTransportSocketMatches(), c.GetHealthChecks()
	if len(matches) != 1 || len(checks) != 1 {
		return nil
	}
	// A match without fields applies to requests too.
	if match := matches[0].GetMatch(); len(match.GetFields()) == 0 || !proto.Equal(match, checks[0].GetTransportSocketMatchCriteria()) {
		return nil
	}
	return matches[0].GetTransportSocket()
}
