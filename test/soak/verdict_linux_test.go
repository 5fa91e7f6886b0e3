package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

// runOf returns a run of 30 cycles, each with so many changes, in which one measure of a process follows a function.
func runOf(role string, what measure, changesPerCycle int, value func(cycle float64) float64) *result {
	r := &result{}
	for n := range 30 {
		m := sample{name: role, role: role, values: map[measure]float64{}}
		for other := range measures {
			m.values[other] = 100
		}
		m.values[what] = value(float64(n))
		r.cycles = append(r.cycles, cycle{made: map[string]int{changes: n * changesPerCycle}, samples: []sample{m}})
	}
	return r
}

// relayVisits returns a run in which a relay leaves in each cycle, and a server gains so many series for it.
func relayVisits(seriesEach float64) *result {
	r := runOf(serverRole, series, 0, func(n float64) float64 { return n * seriesEach })
	for n, c := range r.cycles {
		c.made[visitingRelays] = n
	}
	return r
}

func TestFailure(t *testing.T) {
	growing := func(n float64) float64 { return 10e6 + n*0.5e6 }
	failedRequest, unmeasured := runOf(gatewayRole, heap, 1, func(float64) float64 { return 1 }), runOf(gatewayRole, heap, 1, func(float64) float64 { return 1 })
	failedRequest.failed = []error{errors.New("503")}
	delete(unmeasured.cycles[29].samples[0].values, heap)
	for name, c := range map[string]struct {
		run  *result
		want string
	}{
		"growth in the first third":     {runOf(gatewayRole, series, 1, func(n float64) float64 { return min(n, 10) }), ""},
		"a sawtooth":                    {runOf(gatewayRole, series, 1, func(n float64) float64 { return float64(int(n) % 7) }), ""},
		"a descriptor in each cycle":    {runOf(relayRole, descriptors, 1, func(n float64) float64 { return 20 + n }), "relay: Descriptors: grew from 39 to 49"},
		"a bound that is not reached":   {runOf(relayRole, heap, 34, growing), ""},
		"a bound that has been reached": {runOf(relayRole, heap, 100, growing), "stated bounds explain 0.0"},
		"a bound of other processes":    {runOf(gatewayRole, heap, 34, growing), "stated bounds explain 0.0"},
		"a series for each relay":       {relayVisits(1), ""},
		"two series for each relay":     {relayVisits(2), "server: Series: grew from 38 to 58, of which stated bounds explain 10"},
		"a line more in each cycle":     {runOf(agentRole, logBytes, 1, func(n float64) float64 { return 200 * n }), "agent: Log, bytes/cycle: grew"},
		"a failed request":              {failedRequest, "steady requests failed"},
		"a missing measure":             {unmeasured, "is not exported"},
	} {
		err := c.run.failure()
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: %v", name, err)
		}
		if marked := strings.Contains(c.run.markdown(), "fails"); marked != strings.Contains(fmt.Sprint(err), "grew") {
			t.Errorf("%s: the table marks a failure: %t", name, marked)
		}
	}
}
