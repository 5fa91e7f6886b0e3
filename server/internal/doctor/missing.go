package doctor

import "slices"

// missingFacts names the facts that could not be collected. A check that depends on one of them never passes.
type missingFacts struct {
	reports  string // servers that sent no report
	disks    string // those, and servers that do not know their free space
	fleet    string // data planes that are known only to an unreachable server
	state    string // changes that the responding server may not have
	secrets  string
	versions string
}

func (f *Facts) missing() (g missingFacts) {
	servers := func(prefix string, lacks func(Server) bool) string {
		var ids []string
		for _, s := range f.Servers {
			if lacks(s) {
				ids = append(ids, s.GetId())
			}
		}
		switch len(ids) {
		case 0:
			return ""
		case 1:
			return prefix + "server " + ids[0]
		}
		return prefix + "servers " + some(ids)
	}
	g.reports = servers("", func(s Server) bool { return !f.Tenant && s.Report == nil })
	g.disks = servers("", func(s Server) bool { return s.Report.GetFreeBytes() == 0 && !s.GetDiskFull() })
	g.fleet = servers("the data planes of ", func(s Server) bool { return !s.GetReachable() })
	g.versions = servers("", func(s Server) bool { return !s.GetReachable() || s.GetVersion() == "" })
	if f.Fleet == nil || !slices.ContainsFunc(f.Servers, Server.leads) {
		g.state = "changes that the responding server may lack"
	}
	g.secrets = g.state
	if f.SecretsUnchecked {
		g.secrets = "secrets that no leader has looked up since its election"
	}
	return g
}

func (s Server) leads() bool { return s.GetLeader() && s.GetReachable() }
