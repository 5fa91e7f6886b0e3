// Package plan compares wanted objects with the digests of a group, and returns the changes that make
// the group match. It is pure, and shared by package client and the command line.
package plan
