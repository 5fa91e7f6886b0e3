package ops

import (
	"runtime"

	"github.com/prometheus/client_golang/prometheus"
)

// Build exports the version of the process.
func Build(version string) prometheus.Collector {
	g := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "muster_build_info", Help: "Always 1. The labels identify the build.",
	}, []string{"version", "go_version"})
	g.WithLabelValues(version, runtime.Version()).Set(1)
	return g
}
