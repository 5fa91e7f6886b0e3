// Package expirymetrics exports the times of package expiry as Prometheus metrics. It is separate so that users
// of package dataplane do not link Prometheus.
package expirymetrics
