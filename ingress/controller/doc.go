// Package controller keeps a muster group as a Kubernetes cluster says, and the status of the
// cluster's objects as the group's data planes say.
//
//	watch.go       informers; every replica keeps the objects
//	lease.go       one replica leads
//	seniority.go   which installation is the oldest
//	leader.go      change -> plan of package translate -> transaction
//	group.go       the claim, and what the group holds
//	transaction.go the changes to it, without what the server refuses
//	delivery.go    what the data planes have acknowledged or refused, by object
//	status.go      writes conditions, Events and the Services of Gateways
//	settings.go    what flags add to the group
//	health.go      readiness and metrics
//	roll.go        the group's image tag -> the workloads of Envoy
//
// Transactions never wait for writes to Kubernetes or for data planes. Their work, and that for
// status, is proportional to what changed.
package controller
