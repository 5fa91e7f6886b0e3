package node

import (
	"fmt"
	"strings"
	"time"
)

// The defaults of request metrics, on Envoy and the embedded gateway.
const (
	// MetricsIdleTime is how long a series is kept without a request, unless it ends with its object.
	MetricsIdleTime = time.Hour
	// MetricsMaxSeries is how many counters are kept, and how many histograms.
	MetricsMaxSeries = 50_000
)

// IsEnvoy reports whether a user agent is that of an Envoy.
func IsEnvoy(userAgent string) bool { return strings.HasPrefix(userAgent, "envoy/") }

// EnvoyBefore reports whether a user agent, such as `envoy/1.38.0`, is an Envoy older than 1.minor.
func EnvoyBefore(userAgent string, minor int) bool {
	var has int
	_, err := fmt.Sscanf(userAgent, "envoy/1.%d", &has)
	return err == nil && has < minor
}

// KeepsRefusedUploads reports whether a data plane holds the buffers of a refused upload for an hour
// if the request came through its internal listener.
func KeepsRefusedUploads(userAgent string) bool { return EnvoyBefore(userAgent, 40) }

// PacedCertificates is the warning that says why an Envoy is not synced yet. It passes by itself.
const PacedCertificates = "new certificates wait for up to 25 s, because this Envoy keeps each replaced listener in memory for its drain time"
