// Package traffic sums the requests that data planes serve during a rollout or while somebody watches, and passes
// the sums on towards the leader. Gateways, agents, relays and servers each have one [Collector] for rollouts and one
// [Meter] for watches, so that neither use can disturb the other.
//
// Delivery is at most once: the gates compare shares, which a lost report does not distort.
package traffic
