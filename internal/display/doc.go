// Package display names objects for people. An id that a user wrote is the object's name. An id that muster
// derived, such as the hash of a name, means nothing to a reader, and is replaced.
//
// [Name] is the rule. A [Namer] applies it where only a key is at hand: to keys, messages and diffs.
package display
