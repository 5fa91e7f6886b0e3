// Package notify sends a group's events to its webhook: a rollout starts, waits for approval or ends, data planes
// refuse configuration, or a certificate cannot be obtained.
//
// The leader derives the events from what it can read anyway: the history, the judge's progress and the status of the
// data planes and ACME names. So no write and no data plane waits for a notification. An outbox turns these observations into a
// queue, without I/O or a clock, and one goroutine for each group empties it in order.
//
// The queue is not replicated. After each delivery the leader commits a cursor to the group, from which the next
// leader derives the same remaining events with the same ids. An event is repeated only if a leader stops between the
// request and that commit. The next leader cannot derive what is over by then and not in the history: a wait for
// approval, a refusal, or the event of a revision that was dropped.
//
// The URL is a secret, and so is its host. No error of this package quotes any part of it.
package notify
