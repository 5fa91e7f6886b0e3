package fleet

import "strings"

// HasGRPCClients reports whether this registry has learned of a proxyless gRPC client of a group, at
// any server.
func (r *Registry) HasGRPCClients(groupID string) bool {
	g := r.find(groupID)
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hadGRPCClient
}

// noteKind is called for each data plane that connects or is reported.
func (g *group) noteKind(p *plane) {
	g.hadGRPCClient = g.hadGRPCClient || p.info.Proxyless || strings.HasPrefix(p.info.UserAgent, "gRPC")
}
