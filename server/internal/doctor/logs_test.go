package doctor_test

import (
	"strings"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/doctor"
)

func TestDiagnose_AdvisesOnLogs(t *testing.T) {
	overload := &musterv1.FailingDependency{Kind: "envoy", Address: "memory"}
	for want, failing := range map[string][]*musterv1.FailingDependency{
		"Add data planes":                  {overload},
		"Check the log's reader or disk":   {{Kind: "log", Address: "stdout"}},
		"Check the log files that Envoy's": {overload, {Kind: "log", Address: "envoy"}},
	} {
		f := healthy()
		f.Fleet.DataPlanes[0].FailingDependencies = failing
		for _, finding := range doctor.Diagnose(f).GetFindings()[:len(failing)] {
			if !strings.HasPrefix(finding.GetAction(), want) {
				t.Errorf("%s: the advice is %q, want %q", finding.GetMessage(), finding.GetAction(), want)
			}
		}
	}
}
