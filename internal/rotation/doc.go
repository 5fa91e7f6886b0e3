// Package rotation computes how the record of the built-in CA changes in a rotation, a retirement and
// a restore.
//
// The old CA cross-signs the new one, which then signs at once: a peer that trusts only the old CA
// verifies new certificates through the cross-certificate. A CA with a path length of 0 cannot
// cross-sign. Its successor is pending at first: trusted, but not signing until everything trusts it.
//
// No trusted CA ever certifies the key of an older one, because that certificate would outlive the
// retirement.
package rotation
