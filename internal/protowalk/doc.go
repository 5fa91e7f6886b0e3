// Package protowalk visits the structure of a protobuf message without paying for its scalar fields.
package protowalk
