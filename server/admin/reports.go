package admin

import (
	"iter"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/upgrade"
)

// maxFaults bounds the objects that the reports of one response list together.
const maxFaults = 1000

// compileReports returns the reports of the groups that are not served as they are stored.
func (s *Service) compileReports(groups iter.Seq[*state.Group]) []*musterv1.CompileReport {
	var reports []*musterv1.CompileReport
	room := maxFaults
	for g := range groups {
		if r := s.cfg.Compiler.Report(g.ID()); r.GetTotal() > 0 || r.GetWithheld() != "" {
			faults := r.GetFaults()[:min(len(r.GetFaults()), room)]
			room -= len(faults)
			report := &musterv1.CompileReport{Group: r.GetGroup(), Revision: r.GetRevision(), Withheld: r.GetWithheld(), Faults: faults, Total: r.GetTotal()}
			if changes := upgrade.Changes(r.GetUpgradeChanges()); changes.Withhold(g) && r.GetWithheld() != "" {
				report.UpgradeChanges = changes[:min(len(changes), max(room, 1))]
				room = max(0, room-len(report.UpgradeChanges))
			}
			reports = append(reports, report)
		}
	}
	return reports
}
