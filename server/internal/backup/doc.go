// Package backup takes encrypted backups on a schedule, and deletes old ones.
//
// The store is the only record of the schedule: a backup is due when the newest one there is too old.
// Restarts therefore neither skip nor repeat a backup, servers that share a store take one between them,
// and servers with a directory each keep their own.
package backup
