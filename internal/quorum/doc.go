// Package quorum derives what a cluster tolerates from its servers' reports of their connections. It is pure.
//
// A tolerance is a guarantee, so whatever is not known to work counts as failed: a connection that no server has
// reported, and a voter that is not ready or whose disk is low.
//
// Raft asks for votes and replicates on the candidate's own connections, so their direction matters. A leader stays while
// it can connect to a majority. A successor also needs a log as long as that of each server that votes for it, and any
// server may hold the last entry. An election is therefore certain only if there is a group of voters each of which can
// connect to a majority of the cluster within that group: the one of them with the longest log wins.
package quorum
