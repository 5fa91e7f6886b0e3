package supervisor

import (
	"cmp"
	"context"
	"encoding/json"
	"net/netip"
	"slices"
	"sync"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/dataplane/gateway"
	"github.com/musterhq/muster/internal/assignment"
	"github.com/musterhq/muster/internal/discovery"
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/compile"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// repeatTimeout bounds how long repeated probes delay a report.
const repeatTimeout = 2 * time.Second

// onlyEnvoyFails is the error of a node that has just recovered, or that Envoy's TLS library cannot speak to.
const onlyEnvoyFails = "Envoy's probe fails, but not the agent's"

// failedProbe is what Envoy lists of a node that fails its active check.
type failedProbe struct {
	hostname string
	timedOut bool
}

// explainProbes sets the errors of a report's nodes that fail their active check. Envoy tells only whether a probe has timed out,
// so the agent repeats the others. A report has few enough nodes to do that for all at once.
func (s *Supervisor) explainProbes(ctx context.Context, report, previous *musterv1.UpstreamHealth) {
	snap, _ := s.cfg.Served()
	if snap == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, repeatTimeout)
	defer cancel()
	var probes sync.WaitGroup
	defer probes.Wait()
	for _, n := range report.GetDown() {
		cluster := s.fallible.clusters.found[n.GetCluster()]
		if cluster == nil {
			continue
		}
		failed, found := cluster.failed[n.GetAddress()]
		switch {
		case !found:
		case failed.timedOut:
			n.ProbeError = node.TimeoutError(cluster.timeout)
		default:
			probes.Go(func() {
				failure, err := gateway.RepeatProbe(ctx, probeOf(snap, n, failed.hostname))
				n.ProbeError = cmp.Or(failure, earlierError(previous, n))
				if n.GetProbeError() == "" && err == nil {
					n.ProbeError = onlyEnvoyFails
				}
			})
		}
	}
}

func earlierError(previous *musterv1.UpstreamHealth, n *musterv1.DownNode) string {
	for _, earlier := range previous.GetDown() {
		if earlier.GetCluster() == n.GetCluster() && earlier.GetAddress() == n.GetAddress() {
			return earlier.GetProbeError()
		}
	}
	return ""
}

// probeOf returns the active check of a node that Envoy lists with a hostname. It has no endpoint if the snapshot lacks the node.
func probeOf(snap *snapshot.Snapshot, n *musterv1.DownNode, hostname string) node.Probe {
	body := func(typeURL, name string) []byte {
		if r, found := snap.Set(typeURL, snapshot.View{Client: compile.ViewDelta}).Get(name); found {
			return r.Body
		}
		return nil
	}
	probe := node.Probe{
		Cluster: body(wire.ClusterType, n.GetCluster()), Address: n.GetAddress(),
		Secret: func(name string) []byte { return body(wire.SecretType, name) },
	}
	cluster := &clusterv3.Cluster{}
	address, err := netip.ParseAddrPort(n.GetAddress())
	if err != nil || proto.Unmarshal(probe.Cluster, cluster) != nil {
		return probe
	}
	id := cluster.GetEdsClusterConfig().GetServiceName()
	if query := probe.Secret(wire.ExtensionSecrets + discovery.Plugin + "/" + id); query != nil {
		probe.Endpoint = discoveredEndpoint(query, address, hostname)
		return probe
	}
	nodes := cmp.Or(cluster.GetLoadAssignment(), &endpointv3.ClusterLoadAssignment{})
	if cluster.GetType() == clusterv3.Cluster_EDS && proto.Unmarshal(body(wire.EndpointType, cmp.Or(id, n.GetCluster())), nodes) != nil {
		return probe
	}
	probe.Endpoint = listedEndpoint(nodes, address, hostname)
	return probe
}

// listedEndpoint returns the endpoint that has an address, or the name that Envoy has resolved to it; nil if there is none.
func listedEndpoint(nodes *endpointv3.ClusterLoadAssignment, address netip.AddrPort, hostname string) *endpointv3.Endpoint {
	matches := func(lb *endpointv3.LbEndpoint) bool {
		socket := lb.GetEndpoint().GetAddress().GetSocketAddress()
		if socket.GetPortValue() != uint32(address.Port()) {
			return false
		}
		if ip, err := netip.ParseAddr(socket.GetAddress()); err == nil {
			return ip == address.Addr()
		}
		return cmp.Or(lb.GetEndpoint().GetHostname(), socket.GetAddress()) == hostname
	}
	for _, locality := range nodes.GetEndpoints() {
		if i := slices.IndexFunc(locality.GetLbEndpoints(), matches); i >= 0 {
			return locality.GetLbEndpoints()[i].GetEndpoint()
		}
	}
	return nil
}

// discoveredEndpoint returns the endpoint of an address from a registry, given the encoded secret with its query.
func discoveredEndpoint(query []byte, address netip.AddrPort, hostname string) *endpointv3.Endpoint {
	var config assignment.Config
	secret := &tlsv3.Secret{}
	if proto.Unmarshal(query, secret) != nil || json.Unmarshal([]byte(secret.GetGenericSecret().GetSecret().GetInlineString()), &config) != nil {
		return nil
	}
	ip := address.Addr().String()
	e := config.Endpoint(ip, ip, uint32(address.Port()), 1).GetEndpoint()
	e.Hostname = hostname
	if hostname != "" && config.ProbeHost {
		e.HealthCheckConfig.Hostname = hostname
	}
	return e
}
