package admin

import (
	"iter"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// reporter is a Compiler that knows which stored objects it cannot compile.
type reporter interface {
	Report(group string) *musterv1.CompileReport
}

// maxFaults bounds the objects that the reports of one response list together.
const maxFaults = 1000

// compileReports returns the reports of the groups that have one.
func (s *Service) compileReports(groups iter.Seq[*state.Group]) []*musterv1.CompileReport {
	compiler, ok := s.cfg.Compiler.(reporter)
	if !ok {
		return nil
	}
	var reports []*musterv1.CompileReport
	room := maxFaults
	for g := range groups {
		if r := compiler.Report(g.ID()); r != nil {
			faults := r.GetFaults()[:min(len(r.GetFaults()), room)]
			room -= len(faults)
			reports = append(reports, &musterv1.CompileReport{
				Group: r.GetGroup(), Revision: r.GetRevision(), Withheld: r.GetWithheld(), Faults: faults, Total: r.GetTotal(),
			})
		}
	}
	return reports
}
