// Package protodoc reads the comments of muster's protos from their embedded sources. Descriptors that
// are linked into a program have none.
package protodoc
