// Package fanout has the rules of a command on several groups: which groups a [Selector] matches, their
// [Values], their order in [Waves], and how long a rollout may delay the others ([Patience]). It is pure; package cli
// makes the calls.
package fanout
