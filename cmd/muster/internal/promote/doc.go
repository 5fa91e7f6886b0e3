// Package promote computes the objects that one group gets from another, with the target's own hosts, nodes and
// secrets. It is pure.
package promote
