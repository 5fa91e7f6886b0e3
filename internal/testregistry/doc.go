// Package testregistry has fakes of service registries, for tests.
//
// The contracts in test/e2e/registrycontract_test.go run against the fakes of Consul, Eureka and DNS, and against the real
// servers. Nacos's makers publish no server in a package registry, so its fake follows the reference of the open API and
// single runs of Nacos 2.5.1 and 3.0.3.
package testregistry
