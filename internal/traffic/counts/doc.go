// Package counts sums the request counts of rollouts and watches, for the programs that pass them on and for the leader.
//
// The package is pure.
package counts
