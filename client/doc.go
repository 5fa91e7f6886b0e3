// Package client is the Go client of muster's admin API. It connects to several servers of one cluster,
// fails over between them, and repeats writes without applying them twice.
//
// [Client.Apply], [Client.Sync] and [Client.Diff] take the objects that a group should have, for example
// from resource.DecodeFile. [Client.Wait] waits until the data planes have acknowledged a revision,
// [Client.WaitRollout] until a staged change has finished, and [Client.Watch] follows the state of groups. Every
// other method of the API is called through the generated stubs, with the client as their connection:
//
//	groups, err := musterv1.NewAdminServiceClient(c).ListGroups(ctx, &musterv1.ListGroupsRequest{})
//
// # Retries
//
// Calls go to one server until it fails, has no leader or, if there are several, does not respond within
// 3 s, then 6 s and so on. A call is repeated for 3 s while no server can be reached, and for 15 s during
// an election. Each address of a DNS name counts as a server, and names are resolved again when all fail.
//
// A request with an empty request_id gets a random one, and servers respond to a repeated ID with the first
// result. Writes without that field, such as CreateJoinToken and TransferLeader, are repeated too and can
// run twice.
//
// # Errors
//
// Test errors with errors.Is and the variables of this package, and read the details from an [*Error].
// After [ErrUnavailable] or an error of the context, a write may or may not have been committed. Apply and
// Sync can then be called again. For other writes, set the request_id yourself and send the same one again.
package client
