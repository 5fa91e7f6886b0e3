package fleet

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/dependency"
	"github.com/musterhq/muster/internal/node"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/xds"
)

// hostnameLimit bounds the name of a data plane's machine, in bytes.
const hostnameLimit = 253

// selfReport is what a data plane reports about itself, again for each stream. The values are sanitized
// and immutable.
type selfReport struct {
	hostname     string
	dependencies []*musterv1.FailingDependency
	health       *musterv1.UpstreamHealth // nil when unknown
}

// selfReportOf is the inverse of selfReport.addTo.
func selfReportOf(m *musterv1.DataPlane) selfReport {
	return selfReport{
		hostname:     xds.Printable(m.GetHostname(), hostnameLimit),
		dependencies: dependency.Sanitize(m.GetFailingDependencies()),
		health:       node.SanitizeHealth(m.GetUpstreamHealth()),
	}
}

// addTo copies the report into a message whose state is set. Of an offline data plane, only the hostname
// still holds. The upstream health can be large, so it is copied only with opts.Health.
func (s selfReport) addTo(m *musterv1.DataPlane, opts ListOptions) {
	m.Hostname = s.hostname
	if m.GetState() == offline {
		return
	}
	m.FailingDependencies = s.dependencies
	if opts.Health {
		m.UpstreamHealth = s.health
	}
}

func (s selfReport) equal(o selfReport) bool {
	return s.hostname == o.hostname && proto.Equal(s.health, o.health) &&
		slices.EqualFunc(s.dependencies, o.dependencies, func(a, b *musterv1.FailingDependency) bool { return proto.Equal(a, b) })
}

// SetHealth replaces the hostname and the upstream health, which may be nil, of a data plane. It reports whether
// the data plane is connected here.
func (r *Registry) SetHealth(groupID, id, hostname string, health *musterv1.UpstreamHealth) bool {
	hostname, health = xds.Printable(hostname, hostnameLimit), node.SanitizeHealth(health)
	return r.updateSelfReport(groupID, id, func(s *selfReport) { s.hostname, s.health = hostname, health })
}

// SetFailingDependencies replaces the failing dependencies of a data plane that is connected here.
func (r *Registry) SetFailingDependencies(groupID, id string, failing []*musterv1.FailingDependency) {
	failing = dependency.Sanitize(failing)
	r.updateSelfReport(groupID, id, func(s *selfReport) { s.dependencies = failing })
}

// updateSelfReport calls update, with the group's lock, if the data plane is connected here, and reports
// whether it is.
func (r *Registry) updateSelfReport(groupID, id string, update func(*selfReport)) bool {
	g := r.find(groupID)
	if g == nil {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	p := g.planes[id]
	if p == nil || len(p.streams) == 0 {
		return false
	}
	before := p.self
	update(&p.self)
	if !p.self.equal(before) {
		r.markChanged(g, p)
	}
	return true
}
