//go:build cluster && linux

package test

import (
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

// TestConformance runs the Gateway API's suite, with its own flags, for the features that the
// GatewayClass names.
func TestConformance(t *testing.T) {
	c := newCluster(t)
	c.install()
	c.await(t, "gatewayclass/muster", "{.status.supportedFeatures}", "HTTPRoute")
	options := conformance.DefaultOptions(t)
	options.GatewayClassName, options.CleanupBaseResources = "muster", false
	conformance.RunConformanceWithOptions(t, options)
}
