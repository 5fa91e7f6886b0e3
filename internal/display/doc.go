// Package display names objects for people. An id that a user wrote is the object's name. An id that muster
// derived, such as the hash of a name, means nothing to a reader, and is replaced.
package display
