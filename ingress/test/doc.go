// Package test runs the controller in a Kubernetes cluster: real etcd, kube-apiserver,
// kube-controller-manager, kube-proxy and Envoy or the gateway, and a stand-in for scheduler and
// kubelet that runs pods as processes.
//
// The tests have the build tag cluster, need root on Linux, and find their programs in PATH: see
// `make ingress-e2e`, `make conformance` and `make ingress-measure`. They run in network and process
// namespaces of their own, without a route out; no process outlives them.
package test
