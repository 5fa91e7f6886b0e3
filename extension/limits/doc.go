// Package limits counts the limit-count, limit-req and limit-conn that data planes share: in Redis, or
// with policy group by the leases of package lease. Of the limits with policy local it counts the
// limit-conn that Envoy cannot.
package limits
