package server

import (
	"net"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// advertisedXDS returns the host:port at which data planes reach an xDS port that listens on an address;
// empty if the configuration does not tell.
func (c Config) advertisedXDS(listening net.Addr) string {
	if c.XDSAdvertise != "" {
		return c.XDSAdvertise
	}
	_, port, _ := net.SplitHostPort(listening.String())
	for _, addr := range []string{c.XDSAddr, c.RaftAdvertise, c.RaftAddr} {
		if host, _, _ := net.SplitHostPort(addr); host != "" && !net.ParseIP(host).IsUnspecified() {
			return net.JoinHostPort(host, port)
		}
	}
	return ""
}

// members returns the servers of the cluster by id, with the xDS addresses that this one knows. It returns
// none while this server does not serve, because its list may be outdated.
func (s *Server) members() (servers []*musterv1.ClusterServer) {
	if s.serves() != nil {
		return nil
	}
	for _, id := range slices.Sorted(slices.Values(s.store.Members())) {
		servers = append(servers, &musterv1.ClusterServer{Id: id, XdsAddress: s.present.xdsAddress(id)})
	}
	return servers
}

// xdsAddress returns the advertised xDS address of a server; empty if it is unknown.
func (p *presence) xdsAddress(id string) string {
	if id == p.store.ServerID() {
		return p.xds
	}
	p.mu.Lock()
	peer := p.peers[id]
	p.mu.Unlock()
	if peer == nil {
		return ""
	}
	peer.mu.Lock()
	defer peer.mu.Unlock()
	return peer.xds
}
