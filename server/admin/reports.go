package admin

import (
	"iter"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// maxFaults bounds the objects that the reports of one response list together.
const maxFaults = 1000

// compileReports returns the reports of the groups that have one.
func (s *Service) compileReports(groups iter.Seq[*state.Group]) []*musterv1.CompileReport {
	var reports []*musterv1.CompileReport
	room := maxFaults
	for g := range groups {
		if r := s.backend.report(g.ID()); r != nil {
			faults := r.GetFaults()[:min(len(r.GetFaults()), room)]
			room -= len(faults)
			reports = append(reports, &musterv1.CompileReport{
				Group: r.GetGroup(), Revision: r.GetRevision(), Withheld: r.GetWithheld(), Faults: faults, Total: r.GetTotal(),
			})
		}
	}
	return reports
}
