// Package traffic sums the requests that data planes serve during a rollout, and passes the sums on towards
// the leader. Gateways, agents, relays and servers each have one [Collector].
//
// Delivery is at most once: the gates compare shares, which a lost report does not distort.
package traffic
