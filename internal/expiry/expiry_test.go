package expiry

import (
	"crypto/x509"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const day = 24 * time.Hour

func TestWarning_ScalesWithLifetime(t *testing.T) {
	issued := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		life, before time.Duration
		ca           bool
	}{
		{life: time.Minute, before: 15 * time.Second},
		{life: time.Hour, before: 15 * time.Minute},
		{life: 28 * day, before: 7 * day},
		{life: 365 * day, before: 14 * day},
		{life: 3650 * day, before: 90 * day, ca: true},
	} {
		p := Of(&x509.Certificate{NotBefore: issued.Add(-backdating), NotAfter: issued.Add(c.life), IsCA: c.ca})
		if got := p.End.Sub(p.Warning()); got != c.before {
			t.Errorf("life %s: the warning comes %s before the end, want %s", c.life, got, c.before)
		}
	}
}

func TestCollector_EarliestOfEachSeries(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(NewCollector("thing", "a thing", []string{"name"}, func(add Add) {
		add(Period{Start: time.Unix(0, 0), End: time.Unix(1000, 0)}, "a")
		add(Period{Start: time.Unix(860, 0), End: time.Unix(900, 0)}, "a")
		add(Period{}, "never")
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
