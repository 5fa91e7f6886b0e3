// Package release has the rules by which a release works beside its predecessor, and no older one.
//
// Programs state their release as a [Number]. The file previous.txt lists what the previous release
// knows, and [Added] what this one has besides, so that a server can tell which commands need it.
//
// Code that exists only for the previous release is in files named previous.go. Each has a constant that
// stops compiling when [Current] changes:
//
//	const _ = uint(8 - release.Current)
//
// The package is pure.
package release
