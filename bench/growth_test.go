package main

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/resource"
)

func TestGrowth_FlagsChooseByNameOrClass(t *testing.T) {
	shapes, err := chosen(groupShapes(), []string{"nohost", "hosts/large"}, groupShape.names)
	var ids []string
	for _, s := range shapes {
		ids = append(ids, s.id())
	}
	if want := []string{"hosts/large", "nohost/small", "nohost/large", "nohost/shared"}; err != nil || !slices.Equal(ids, want) {
		t.Errorf("got %v, %v; want %v", ids, err, want)
	}
	if _, err := chosen(operations(), []string{"write", "rolback"}, operation.names); err == nil {
		t.Error("an unknown operation is accepted")
	}
	for _, op := range operations() {
		if same, _ := chosen(operations(), []string{op.id}, operation.names); len(same) != 1 {
			t.Errorf("%s names %d operations", op.id, len(same))
		}
	}
}

func TestGrowth_ShapesHaveTheirSize(t *testing.T) {
	for _, shape := range groupShapes() {
		file, problems := resource.DecodeFile("group.json", []byte(shape.file(minRoutes)))
		routes, services := 0, map[string]bool{}
		for _, r := range file.Resources {
			if route := r.GetRoute(); route != nil {
				routes++
				services[route.GetServiceId()] = true
			}
		}
		if len(problems) > 0 || routes != minRoutes || (len(services) == 1) != (shape.grouping == largeService) {
			t.Errorf("%s has %d routes in %d services: %v", shape.id(), routes, len(services), problems)
		}
	}
}

func TestGrowth_ReportsTheWorstRowsAndEveryMiss(t *testing.T) {
	row := func(name string, needsAll bool, small, large float64) growthRow {
		return growthRow{op: operation{id: name, name: name}, side: serverSide, needsAll: needsAll, used: [2]usage{{allocations: small}, {allocations: large}}}
	}
	r := &runner{report: &report{}}
	r.reportShape(groupShapes()[0], []growthRow{
		row("flat", false, 1000, 1000), row("noise", false, 3, 90), row("linear as it must", true, 1000, 10000),
		row("double", false, 1000, 2000), row("quadratic", true, 1000, 100000), row("linear", false, 1000, 9000),
	}, [2]int{100, 1000})
	if got, want := r.report.tables[0].rows, []string{"hosts/small: quadratic, the server", "hosts/small: linear, the server"}; !slices.Equal(got, want) {
		t.Errorf("the table has %q, want %q", got, want)
	}
	if missed := r.report.failed(1); len(missed) != 3 {
		t.Errorf("got the misses %+v, want quadratic, linear and double", missed)
	}
}
