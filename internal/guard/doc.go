// Package guard tells which plugins and fields decide who may use an object, so that writers can warn when one is
// lost, and rollouts can tell intended refusals from others.
//
// The package is pure.
package guard
