// Package atrest encrypts what a server keeps on disk, and backups.
//
// The key file is one of age (filippo.io/age): identities as `age-keygen` makes them, one a
// line. The first encrypts, all decrypt: to replace a key, put a new one before it. Snapshots
// are age files, which the age program can read. Log entries are too small and too many for
// an age header each; a [Sealer] encrypts them under a data key, which is in its own age
// file beside the log. A [Wrapper] encrypts the key file itself.
package atrest
