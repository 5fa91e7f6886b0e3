// Package rollback judges a return to earlier content by today's clock and today's revocations. [KeepCredentials] says what a
// rollback leaves as it is, and [KeepReplacements] what a revert or an abort does. [KeepCertificates] is the rule that no expired
// certificate replaces a valid one, and [Restored] warns of the access that comes back. These two compare views, so they serve any way
// of undoing changes. [Revert] builds the command that undoes one revision, and [EndOf] says what stays of a rollout that does not finish.
//
// The package is pure.
package rollback
