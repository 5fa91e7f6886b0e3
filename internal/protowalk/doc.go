// Package protowalk visits the structure of a protobuf message without paying for its scalar fields, and the
// fields of an encoded message without decoding it.
package protowalk
