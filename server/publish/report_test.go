package publish

import (
	"testing"

	"google.golang.org/protobuf/types/known/structpb"
)

// metric returns the value of a gauge or counter that has one series.
func (p *harness) metric(name string) float64 {
	families, err := p.registry.Gather()
	if err != nil {
		p.t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			return f.GetMetric()[0].GetGauge().GetValue() + f.GetMetric()[0].GetCounter().GetValue()
		}
	}
	p.t.Fatalf("no metric %s", name)
	return 0
}

func TestReport_LastsUntilTheObjectIsFixed(t *testing.T) {
	faulty := routeOf("r", "a", "/admin/*")
	faulty.GetRoute().Plugins = map[string]*structpb.Struct{"new-auth": {}}
	p := newHarness(t)
	p.run()
	p.ready()
	p.apply(createGroup("g", 0), commit("g", put(serviceOf("a", 1)), put(faulty)))
	p.snap("g", 1, 1)

	p.apply(commit("g", put(serviceOf("b", 1))))
	p.snap("g", 1, 2)
	if r := p.pub.Report("g"); r.GetRevision() != 2 || len(r.GetFaults()) != 1 || r.GetFaults()[0].GetObject().GetId() != "r" {
		t.Errorf("report after an unrelated change: %v", r)
	}
	if now, ever := p.metric("muster_compile_faults"), p.metric("muster_compile_problems_total"); now != 1 || ever != 1 {
		t.Errorf("gauge %g, counter %g", now, ever)
	}

	p.apply(commit("g", put(routeOf("r", "a", "/admin/*"))))
	p.snap("g", 1, 3)
	if r, now := p.pub.Report("g"), p.metric("muster_compile_faults"); r != nil || now != 0 {
		t.Errorf("after the fix: report %v, gauge %g", r, now)
	}
}
