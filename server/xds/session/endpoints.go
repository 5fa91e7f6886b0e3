package session

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// maxUnasked bounds how many endpoints are sent before the client asks for them. That saves a
// round trip; when there are many, sending them twice costs more.
const maxUnasked = 64

// requestEndpoints queues the endpoints of new and changed clusters: Envoy accepts a cluster
// when its endpoints are there, and does not ask again for those of one that changed.
func (s *Session) requestEndpoints(clusters []*snapshot.Resource) {
	eds := s.find(wire.EndpointType)
	if eds == nil {
		return
	}
	for _, r := range clusters {
		name := endpointsOf(r)
		switch {
		case name == "":
		case eds.sub.has(name):
			eds.request(name)
		case s.client.Delta && len(clusters) <= maxUnasked:
			eds.offer(name)
		}
	}
}

// yieldsToEndpoints reports whether a type is that of clusters, and has to wait for a push of endpoints that is older than the client's clusters.
// The endpoints of each new cluster prolong that push. If new clusters kept coming, the others' endpoints would never change.
func (s *Session) yieldsToEndpoints(t *typeState) bool {
	if t.typeURL != wire.ClusterType || !s.ordered() || !t.idle() || t.acked.snapshot == nil {
		return false
	}
	eds := s.find(wire.EndpointType)
	return eds != nil && eds.push.snapshot != nil && eds.push.snapshot.Version().Less(t.acked.snapshot.Version())
}

// requestEndpointsInFlight is requestEndpoints for the clusters that were sent before the
// client asked for any endpoints.
func (s *Session) requestEndpointsInFlight() {
	cds := s.find(wire.ClusterType)
	if cds == nil || !s.ordered() {
		return
	}
	for i := range cds.inFlight {
		s.requestEndpoints(cds.inFlight[i].changed)
	}
}

// Field numbers of envoy.config.cluster.v3.Cluster.
const (
	clusterType   protowire.Number = 2
	clusterEDS    protowire.Number = 3
	edsSource     protowire.Number = 1
	sourceAPI     protowire.Number = 2
	edsService    protowire.Number = 2
	discoveryEDS                   = 3
	clusterCustom protowire.Number = 38
)

// hasOwnStream reports whether an encoded ConfigSource names another server, such as an Envoy's agent.
func hasOwnStream(source []byte) bool {
	for num := range fields(source) {
		if num == sourceAPI {
			return true
		}
	}
	return false
}

// endpointsOf returns the name of the ClusterLoadAssignment that a cluster takes
// its endpoints from; empty when it takes them from elsewhere.
func endpointsOf(r *snapshot.Resource) string {
	name, eds := r.Name, false
	b := r.Body
	for len(b) > 0 {
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return ""
		}
		b = b[n:]
		switch {
		case num == clusterType && typ == protowire.VarintType:
			v, _ := protowire.ConsumeVarint(b)
			eds = v == discoveryEDS
		case num == clusterCustom:
			return ""
		case num == clusterEDS && typ == protowire.BytesType:
			v, _ := protowire.ConsumeBytes(b)
			for num, value := range fields(v) {
				if num == edsSource && hasOwnStream(value) {
					return ""
				}
				if num == edsService && len(value) > 0 {
					name = string(value)
				}
			}
		}
		if n = protowire.ConsumeFieldValue(num, typ, b); n < 0 {
			return ""
		}
		b = b[n:]
	}
	if !eds {
		return ""
	}
	return name
}
