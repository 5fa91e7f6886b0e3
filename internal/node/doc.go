// Package node validates and bounds what a data plane says about itself: its labels, by which steps of
// rollouts select it, and its report of the upstream nodes that are down.
//
// The package is pure.
package node
