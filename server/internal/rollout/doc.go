// Package rollout decides how a staged change proceeds: it parses plans, chooses cohorts, compares the traffic of
// the two sides, and says when to advance or revert. It is pure; the leader runs it.
package rollout
