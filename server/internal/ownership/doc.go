// Package ownership keeps other objects from weakening owned ones. The package is pure.
//
// [Check] refuses the changes that would get around an owned object without touching it. It judges only what changes, so
// a policy never invalidates the objects that were there before it. [Gaps] names those objects to the policy's owner.
// That an owned object itself changes only in its owner's requests is checked in server/admin.
package ownership
