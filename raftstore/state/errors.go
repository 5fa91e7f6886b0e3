package state

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/resource"
)

var (
	// ErrNotFound is wrapped by every *NotFoundError.
	ErrNotFound = errors.New("not found")
	// ErrExists is wrapped by every *ExistsError.
	ErrExists = errors.New("already exists")
	// ErrGroupNotEmpty says that a group holds resources and force was not set.
	ErrGroupNotEmpty = errors.New("the group is not empty")
	// ErrInvalid is wrapped by every *InvalidError.
	ErrInvalid = errors.New("invalid")
	// ErrTrimmed is wrapped by every *TrimmedError.
	ErrTrimmed = errors.New("the revision is no longer retained")
	// ErrSnapshot is wrapped by every *SnapshotError.
	ErrSnapshot = errors.New("snapshot is invalid")
	// ErrNewer matches a *SnapshotError about a snapshot that is intact, but of a newer version.
	ErrNewer = errors.New("written by a newer version of muster")
)

// NotFoundError says that a group, a resource or an API key is not there.
type NotFoundError struct {
	// Group is the id that was asked for, or the group that was searched.
	Group string
	// Key is the missing resource; zero when the group itself is missing.
	Key resource.Key
	// APIKey is the name of the missing API key; Group and Key are empty then.
	APIKey string
}

func (e *NotFoundError) Error() string {
	if e.APIKey != "" {
		return fmt.Sprintf("API key %q not found", e.APIKey)
	}
	if e.Key == (resource.Key{}) {
		return fmt.Sprintf("group %q not found", e.Group)
	}
	return fmt.Sprintf("%s not found in group %q", e.Key, e.Group)
}

func (e *NotFoundError) Unwrap() error { return ErrNotFound }

// fieldAPIKey is the Field of an ExistsError about an API key.
const fieldAPIKey = "API key"

// ExistsError says that a new group or API key would collide with one that is there.
type ExistsError struct {
	// Group is the id of the group that is in the way; empty for an API key.
	Group string
	// Field is `id`, `name`, `control_plane_key_prefix` or `API key`; Value is what collides.
	Field, Value string
}

func (e *ExistsError) Error() string {
	if e.Field == fieldAPIKey {
		return fmt.Sprintf("API key %q already exists", e.Value)
	}
	return fmt.Sprintf("%s %q conflicts with group %q", e.Field, e.Value, e.Group)
}

func (e *ExistsError) Unwrap() error { return ErrExists }

// RevisionConflict says that expected_revision does not hold, or, with Expected
// and Actual equal, that the group holds something else than it was judged on.
type RevisionConflict struct {
	Group            string
	Expected, Actual uint64
	// Author made revision Actual; empty when that is no longer known.
	Author string
}

func (e *RevisionConflict) Error() string {
	return fmt.Sprintf("group %q is at revision %d, not at the expected %d", e.Group, e.Actual, e.Expected)
}

// InvalidError says that a field of a command is out of bounds. Resources at
// fault are resource.Problems instead.
type InvalidError struct {
	// Field is the command's or group's field name.
	Field, Reason string
}

func (e *InvalidError) Error() string { return fmt.Sprintf("%s: %s", e.Field, e.Reason) }

func (e *InvalidError) Unwrap() error { return ErrInvalid }

// TrimmedError says that a revision was asked for that history no longer holds.
type TrimmedError struct {
	Group    string
	Revision uint64
	// Oldest is the oldest revision that can be asked for.
	Oldest uint64
}

func (e *TrimmedError) Error() string {
	if e.Revision > e.Oldest {
		return fmt.Sprintf("revision %d of group %q is no longer retained; `muster history` lists those that are", e.Revision, e.Group)
	}
	return fmt.Sprintf("revision %d of group %q is no longer retained; the oldest is %d", e.Revision, e.Group, e.Oldest)
}

func (e *TrimmedError) Unwrap() error { return ErrTrimmed }

// SnapshotError says why a snapshot cannot be restored.
type SnapshotError struct {
	// Record counts from 0.
	Record uint64
	Reason string
	// Newer is set when the snapshot is not damaged, but was written by a newer version.
	Newer bool
}

// Is reports whether target is ErrNewer and the snapshot is of a newer version.
func (e *SnapshotError) Is(target error) bool { return e.Newer && target == ErrNewer }

func (e *SnapshotError) Error() string {
	if e.Newer {
		return fmt.Sprintf("the snapshot was %s (record %d %s); use that version or a later one", ErrNewer, e.Record, e.Reason)
	}
	return fmt.Sprintf("snapshot record %d: %s", e.Record, e.Reason)
}

func (e *SnapshotError) Unwrap() error { return ErrSnapshot }
