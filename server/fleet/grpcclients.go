package fleet

import "strings"

// HasGRPCClients reports whether any server knows a proxyless gRPC client of a group, connected or
// not. It may visit every data plane of the group.
func (r *Registry) HasGRPCClients(groupID string) bool {
	g := r.find(groupID)
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.all() {
		if p.info != nil && (p.info.Proxyless || strings.HasPrefix(p.info.UserAgent, "gRPC")) {
			return true
		}
	}
	return false
}
