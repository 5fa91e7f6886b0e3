// Package counts sums the request counts of rollouts, for the programs that pass them on and for the leader.
//
// The package is pure.
package counts
