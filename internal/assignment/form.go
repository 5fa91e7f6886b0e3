package assignment

import (
	"cmp"
	"net/netip"
	"strconv"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// Form is what the settings of an upstream add to each of its nodes.
type Form struct {
	// DefaultPort is the port of the upstream's scheme.
	DefaultPort uint32 `json:"default_port"`
	// ServerName makes a node's DNS name its SNI, for streams.
	ServerName bool `json:"server_name,omitempty"`
	// RequestHost and ProbeHost give requests and active checks the node's own Host header.
	RequestHost bool `json:"request_host,omitempty"`
	ProbeHost   bool `json:"probe_host,omitempty"`
	// ProbePort is the port of active checks, if it is not the node's.
	ProbePort uint32 `json:"probe_port,omitempty"`
}

// Endpoint returns a node's endpoint at an address. host is the node's DNS name or IP address, without brackets.
// The port 0 is the default.
func (f Form) Endpoint(host, address string, port, weight uint32) *endpointv3.LbEndpoint {
	port = cmp.Or(port, f.DefaultPort)
	e := &endpointv3.Endpoint{Address: &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address: address, PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: port},
	}}}}
	switch {
	case f.ServerName:
		if _, notIP := netip.ParseAddr(host); notIP != nil {
			e.Hostname = host
		}
	case f.RequestHost:
		e.Hostname = f.hostHeader(host, port)
	}
	if f.ProbeHost {
		e.HealthCheckConfig = &endpointv3.Endpoint_HealthCheckConfig{PortValue: f.ProbePort, Hostname: f.hostHeader(host, port)}
	} else if f.ProbePort != 0 {
		e.HealthCheckConfig = &endpointv3.Endpoint_HealthCheckConfig{PortValue: f.ProbePort}
	}
	lb := &endpointv3.LbEndpoint{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{Endpoint: e}}
	if weight != 1 {
		lb.LoadBalancingWeight = wrapperspb.UInt32(weight)
	}
	return lb
}

// hostHeader has the port unless it is the scheme's own, as in APISIX.
func (f Form) hostHeader(host string, port uint32) string {
	if a, err := netip.ParseAddr(host); err == nil && a.Is6() {
		host = "[" + host + "]"
	}
	if port != f.DefaultPort {
		host += ":" + strconv.FormatUint(uint64(port), 10)
	}
	return host
}

// Of returns the assignment with the endpoints of each priority, the preferred first. No tier may be empty.
func Of(name string, tiers [][]*endpointv3.LbEndpoint) *endpointv3.ClusterLoadAssignment {
	a := &endpointv3.ClusterLoadAssignment{ClusterName: name}
	for i, tier := range tiers {
		a.Endpoints = append(a.Endpoints, &endpointv3.LocalityLbEndpoints{Priority: uint32(i), LbEndpoints: tier})
	}
	if len(tiers) > 1 {
		// Envoy spills to the next priority as soon as too few nodes are healthy; APISIX only when none is.
		a.Policy = FullShares()
	}
	return a
}
