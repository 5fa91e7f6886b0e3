// Package failover is the connection to the admin API that package client and the command line share.
// It calls one of several servers at a time, adds the credentials, and repeats calls on the next server.
// It refuses servers that are older than the previous release.
// It does not import the server, so the few constants of the protocol that it needs are repeated here,
// and a test compares them.
package failover
