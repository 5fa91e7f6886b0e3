// Package node validates and bounds what a data plane says about itself: its labels, by which steps of
// rollouts select it, and its report of the upstream nodes that are down. It also has what several
// programs must know of data planes: the defaults of request metrics, and the limits of Envoy's versions.
//
// The package is pure.
package node
