package fleet

import "strings"

// HasGRPCClients reports whether this registry has learned of a proxyless gRPC client of a group, at
// any server.
func (r *Registry) HasGRPCClients(groupID string) bool {
	_, has := r.hadGRPCClient.Load(r.find(groupID))
	return has
}

// GroupsWithGRPCClients returns the groups for which HasGRPCClients is true, in no order.
func (r *Registry) GroupsWithGRPCClients() (ids []string) {
	for g := range r.hadGRPCClient.Range {
		ids = append(ids, g.(*group).id)
	}
	return ids
}

// noteKind is called for each data plane that connects or is reported. The caller holds g.mu.
func (r *Registry) noteKind(g *group, p *plane) {
	if !g.dropped && (p.info.Proxyless || strings.HasPrefix(p.info.UserAgent, "gRPC")) {
		r.hadGRPCClient.Store(g, struct{}{})
	}
}
