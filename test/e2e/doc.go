// Package e2e tests muster end to end, with real requests. TestBehaviour runs in
// `go test ./...` on the embedded gateway, and on the Envoys that MUSTER_E2E_ENVOYS names.
// The other tests have the build tag e2e and need muster processes and Envoys; `make e2e`
// installs the Envoys and runs what the gate leaves out. The packages below this one are the parts
// of the tests.
package e2e
