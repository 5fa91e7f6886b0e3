// Package limits counts the limit-count, limit-req and limit-conn that data planes share: in Redis, or
// with policy group by the leases of package lease. Limits with policy local are Envoy's own filters.
package limits
