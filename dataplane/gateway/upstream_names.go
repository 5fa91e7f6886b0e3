package gateway

// UpstreamName is the state of a host name among the nodes of a cluster.
type UpstreamName struct {
	Cluster, Name string
	// Resolved is set if the cluster has addresses for the name, which it keeps while DNS fails.
	Resolved bool
	// Pending is set while the cluster waits for its first lookups or health checks.
	Pending bool
}

// UpstreamNames returns the host names of all clusters. A name may appear once for each of its ports.
func (g *Gateway) UpstreamNames() (all []UpstreamName) {
	g.table.Load().clusters.Root().Walk(func(_ []byte, c *cluster) bool {
		all = c.appendNames(all)
		return false
	})
	return all
}

func (c *cluster) appendNames(all []UpstreamName) []UpstreamName {
	c.mu.Lock()
	defer c.mu.Unlock()
	resolved := map[string]bool{}
	for _, e := range c.resolved {
		resolved[e.resolvable] = true
	}
	for _, e := range c.current.endpoints {
		if name := e.resolvable; name != "" {
			all = append(all, UpstreamName{Cluster: c.cfg.name, Name: name, Resolved: resolved[name], Pending: c.waiting > 0})
		}
	}
	return all
}
