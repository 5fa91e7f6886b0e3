// Package lease divides the budget of a limit among the data planes of a group, without a store.
//
// Data planes, relays and servers form a tree with the leader as its root. Each keeps a ledger, reports
// to its parent what passed below it, and gets leases: parts of what is left, in proportion to demand.
// A parent answers from its own leases, so no call waits for another, and no request for any.
//
// A request passes on a lease, or on credit: a data plane cannot lease a key that it has not seen, and a
// budget of 5 cannot be divided among 10. Credit is small, and ends when the others may have used the
// rest of the budget since the last news of them.
//
// Nothing is stored. Reports repeat what the sender knows of a counter, so a new leader learns it from
// them.
//
// The ledger (counter.go, ledger.go, borrow.go, lend.go) has no clock, lock or I/O; the tests simulate
// whole trees with it. [Group] runs one, and [Service] one for each group of a server or relay.
package lease
