// Package join lets processes into a cluster: a join token is traded for a certificate of
// the cluster's own authority, which its holder renews in time.
//
// [Token] and [Authority] are values: what is signed and who may ask is for the server to
// decide (package server/joinapi). [Keeper] is the other side, in each process that joins:
// it keeps a certificate in a directory, which may also come from a [Source] elsewhere, together
// with the cluster's current CAs and server addresses.
package join
