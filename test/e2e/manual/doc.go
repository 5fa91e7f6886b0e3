// Package manual tests the commands in the README, the tour and the operations pages.
//
// Each page is typed into one bash, exactly as printed, and the output that the page shows is
// compared. The shell has its own network and process namespaces, so the default ports are free
// and nothing outlives the test. The tests are skipped where namespaces are not available.
// Commands that need Envoy run only when MUSTER_E2E_ENVOYS is set, as by make e2e. Those that need a CA
// run with Pebble in its place, by make acme.
//
// With the tag production, the pages for several hosts run in a laboratory of Debian hosts (lab/enter).
// There TestMonitoring also causes failures under a real Prometheus.
package manual
