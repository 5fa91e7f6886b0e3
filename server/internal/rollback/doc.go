// Package rollback judges a return to earlier content by today's clock and today's revocations. [KeepCertificates] is the rule
// that no expired certificate replaces a valid one, and [Restored] warns of the access that comes back. Both compare views, so they
// serve any way of undoing changes. [Revert] builds the command that undoes one revision.
//
// The package is pure.
package rollback
