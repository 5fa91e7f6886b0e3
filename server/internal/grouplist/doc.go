// Package grouplist keeps lists of groups that cost only their changes to update and to compare, so that nothing which runs
// after each write, or at short intervals, visits all groups.
package grouplist
