// Package testmanifests reads the Kubernetes objects in the project's examples, for the tests of package convert and
// of the controller.
package testmanifests
