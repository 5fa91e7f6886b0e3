package node

import "google.golang.org/grpc/codes"

// MetadataHeldGroup is a key of a node's metadata. It holds the id of the group whose version the data plane has, if the data plane can
// follow its group's name to another group.
const MetadataHeldGroup = "muster.held_group"

// OtherGroup is the code with which a server ends the stream of a data plane that is ahead only because its version is another group's.
// The data plane then connects again without versions, and judges the Manifest itself.
const OtherGroup = codes.OutOfRange
