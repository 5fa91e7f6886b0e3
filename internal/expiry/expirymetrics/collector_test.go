package expirymetrics

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/expiry"
)

func TestCollector_EarliestOfEachSeries(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(NewCollector("thing", "a thing", []string{"name"}, func(add Add) {
		add(expiry.Period{Start: time.Unix(0, 0), End: time.Unix(1000, 0)}, "a")
		add(expiry.Period{Start: time.Unix(860, 0), End: time.Unix(900, 0)}, "a")
		add(expiry.Period{}, "never")
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := ""
	for _, f := range families {
		for _, m := range f.GetMetric() {
			got += fmt.Sprintln(f.GetName(), m.GetLabel()[0].GetValue(), m.GetGauge().GetValue())
		}
	}
	if want := "muster_thing_expiry_timestamp_seconds a 900\nmuster_thing_warning_timestamp_seconds a 750\n"; got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
