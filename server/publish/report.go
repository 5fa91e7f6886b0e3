package publish

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// maxReported bounds the objects that the report on a group lists.
const maxReported = 100

// Report returns the objects in the newest revision of a group that are not served as they are
// stored and the changes of the upgrade check, or nil if there are none.
// The caller must not modify it.
func (p *Publisher) Report(id string) *musterv1.CompileReport {
	if g := p.group(id); g != nil {
		return g.report.Load()
	}
	return nil
}

// report records the report on a state of a group and logs the new faults.
func (p *Publisher) report(g *group, st *state.Group, report *musterv1.CompileReport) {
	report.Group, report.Revision = g.id, st.Revision()
	names := display.Namer(st.DisplayName)
	report.Withheld = names.In(report.GetWithheld())
	for _, f := range report.GetFaults() {
		f.Object, f.Reason = names.Key(resource.KeyFromProto(f.GetObject())), names.In(f.GetReason())
	}
	if report.GetTotal() == 0 && len(report.GetUpgradeChanges()) == 0 {
		report = nil
	}
	before := g.report.Swap(report)
	faults := report.GetTotal()
	if report.GetWithheld() != "" {
		faults = max(faults, 1)
	}
	p.metrics.faults.WithLabelValues(g.id).Set(float64(faults))
	for _, f := range report.GetFaults() {
		if !slices.ContainsFunc(before.GetFaults(), func(old *musterv1.CompileFault) bool { return proto.Equal(old, f) }) {
			p.metrics.problems.WithLabelValues(g.id).Inc()
			p.cfg.Logger.Error("object cannot be compiled", "group", g.id, "revision", st.Revision(),
				"object", resource.KeyFromProto(f.GetObject()).String(), "effect", f.GetEffect(), "reason", f.GetReason())
		}
	}
}
