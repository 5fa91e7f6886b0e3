package doctor_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/doctor"
)

func TestDiagnose_LinksFindingsForTheConsole(t *testing.T) {
	till := &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_SERVICE, Id: "1", DisplayName: "till"}
	for want, change := range map[string]func(*doctor.Facts){
		"[service/till] 0 upstreams": func(f *doctor.Facts) {
			f.Upstreams = []doctor.Upstreams{{Group: "g", Unhealthy: []*musterv1.UnhealthyUpstream{{Source: till, Health: musterv1.Health_HEALTH_DOWN}}}}
		},
		"[service/till] 1 history": func(f *doctor.Facts) {
			f.Fleet.DataPlanes[0].Refusals = []*musterv1.Refusal{{Objects: []*musterv1.ResourceKey{till}}}
		},
		"[service/till] 0 history": func(f *doctor.Facts) {
			f.Fleet.CompileReports = []*musterv1.CompileReport{{Group: "g", Total: 1, Faults: []*musterv1.CompileFault{{Object: till}}}}
		},
		"[] 1 ":         func(f *doctor.Facts) { offline(f, musterv1.OfflineReason_OFFLINE_REASON_LOST) },
		"[] 0 settings": func(f *doctor.Facts) { f.Fleet.Shortfalls = []*musterv1.Shortfall{{Group: "g"}} },
		"[] 0 rollout":  staging(musterv1.RolloutState_ROLLOUT_STATE_PAUSED, &musterv1.RolloutStep{}, 2*time.Hour),
	} {
		f := healthy()
		change(f)
		worst := doctor.Diagnose(f).GetFindings()[0]
		var titles []string
		for _, key := range worst.GetObjects() {
			titles = append(titles, display.Title(key))
		}
		got := fmt.Sprintf("%v %d %s", titles, len(worst.GetDataPlanes()), worst.GetConsolePage())
		if advice := worst.GetConsoleAction(); got != want || advice == "" || strings.Contains(advice, "muster ") {
			t.Errorf("got %q with the advice %q, want %q", got, advice, want)
		}
	}
}
