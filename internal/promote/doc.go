// Package promote computes the objects that one group gets from another, with the target's own hosts, nodes and
// secrets, and the variants of an object in several groups. The command line and the server share it. It is pure.
package promote
