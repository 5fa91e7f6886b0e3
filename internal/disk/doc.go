// Package disk keeps relays, agents and gateways working while their disk hangs. A system call cannot be
// cancelled, so file operations run on a few goroutines of their own, and callers stop waiting for them once
// any takes too long. Of the operations that wait for the disk only the newest of each [Files] is kept, and it
// runs when the disk returns.
//
// A goroutine that hangs in a system call outlives its owner.
package disk
