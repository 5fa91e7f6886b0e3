package loggers

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/extension"
)

func TestSeries_EndWithTheLastLoggerOfTheirName(t *testing.T) {
	registry := prometheus.NewRegistry()
	s := newSet(extension.New(extension.Env{Metrics: registry}))
	var open []*logger
	for _, config := range []string{`{"name": "a", "host": "127.0.0.1", "port": 1}`, `{"name": "a", "host": "127.0.0.1", "port": 2}`} {
		l, err := s.open("tcp-logger", []byte(config), &tcpLogger{})
		if err != nil {
			t.Fatal(err)
		}
		open = append(open, l)
	}
	for i, want := range []int{4, 0} {
		_ = open[i].Close()
		s.closing.Wait()
		families, err := registry.Gather()
		got := 0
		for _, f := range families {
			got += len(f.GetMetric())
		}
		if got != want || err != nil {
			t.Errorf("%d series after %d loggers have ended, want %d; %v", got, i+1, want, err)
		}
	}
}
