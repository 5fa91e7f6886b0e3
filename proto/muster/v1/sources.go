package musterv1

import "embed"

// Sources holds the .proto files. Their comments are the reference of the fields, which
// `muster explain` prints and the OpenAPI document includes.
//
//go:embed *.proto
var Sources embed.FS
