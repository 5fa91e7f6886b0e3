package dataplane

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/anypb"
)

// Handler applies configuration to a data plane.
type Handler interface {
	// Apply brings the data plane to the state of the update. It returns nil if all of it is
	// in service, and a *Refused if all is except the named resources. Those keep their last
	// good version, or stay absent, and are offered again when their content changes, on
	// the next connection, and by a muster server after 1 s, 2 s and so on up to five minutes.
	// With any other error nothing of the update is in service; it is offered again after a
	// second, then after twice as long each time, up to half a minute.
	//
	// What the last good version of a refused resource refers to stays in service, though the
	// upstream removes it: if the update removed it, another update of the same revision follows
	// at once and adds it again (see Update.Removals). When no refused resource needs it any more,
	// such an update removes it.
	//
	// The client calls Apply from one goroutine, one call at a time. The context
	// ends when the client stops; Apply should then return soon. The update and
	// what it refers to are shared and must not be modified.
	Apply(ctx context.Context, u *Update) error
}

// HandlerFunc is a Handler made of a function.
type HandlerFunc func(ctx context.Context, u *Update) error

// Apply calls f.
func (f HandlerFunc) Apply(ctx context.Context, u *Update) error { return f(ctx, u) }

// Update is a change of the group's configuration.
type Update struct {
	// Group is the group's name as configured.
	Group string
	// Epoch and Revision are the version that the update leads to. Both are 0
	// while the upstream has never sent a Manifest.
	Epoch, Revision uint64
	// Whole reports whether State is exactly the revision, as its Manifest says. Otherwise the
	// update is a single response of an upstream without Manifests, and other types may have
	// other versions; or, with Cached, State has older versions of refused resources.
	Whole bool
	// Cached reports whether the update comes from disk or the fallback store and no control
	// plane has confirmed it yet.
	Cached bool
	// Types holds the changes by type URL. Types without changes are absent.
	Types map[string]TypeUpdate
	// State is the full configuration after the update; Previous is the one in service. Both
	// are immutable and have the last good versions of refused resources, and what these refer to.
	State, Previous *State

	// renumbered are resources with a new version and unchanged content.
	renumbered []resourceKey
	// removable are the referable resources in service that the upstream has removed, held or not.
	removable []resourceKey
	// again names the resources of the catch-all that were refused, and that only the client offers again.
	again map[string]bool
	// received is the upstream's configuration, including refused resources.
	received *State
}

// changes reports whether the update adds, changes or removes a resource.
func (u *Update) changes(typeURL, name string) bool {
	t := u.Types[typeURL]
	_, upserted := t.Upsert[name]
	_, removed := slices.BinarySearch(t.Remove, name)
	return upserted || removed
}

// TypeUpdate is the change of the resources of one type.
type TypeUpdate struct {
	// Upsert holds the added and changed resources by name.
	Upsert map[string]*anypb.Any
	// Versions holds the version of each resource in Upsert, as the upstream sent it.
	Versions map[string]string
	// Remove names the removed resources, sorted.
	Remove []string
}

// Empty reports whether the update changes no resource.
func (u *Update) Empty() bool { return len(u.Types) == 0 }

// Refusal says why a data plane does not accept a resource.
type Refusal struct {
	TypeURL string
	Name    string
	// Reason is shown to the operator; it should name the field at fault.
	Reason string
}

// Refused is the error of a handler that applied an update except the named resources. Without any
// resource it accepts the update.
type Refused struct {
	Resources []Refusal
}

// Error lists the refused resources and the reasons.
func (r *Refused) Error() string {
	var b strings.Builder
	for i, res := range r.Resources {
		if i > 0 {
			b.WriteString("; ")
		}
		if i == maxRefusalsNamed {
			fmt.Fprintf(&b, "and %d more", len(r.Resources)-i)
			break
		}
		fmt.Fprintf(&b, "%s %q: %s", shortType(res.TypeURL), res.Name, res.Reason)
	}
	return b.String()
}

// Add appends a refusal.
func (r *Refused) Add(typeURL, name, reason string) {
	r.Resources = append(r.Resources, Refusal{TypeURL: typeURL, Name: name, Reason: reason})
}

// refusedOf returns the *Refused that an error is or wraps, but not one that is joined with another
// error: then the rest of the update may not be in service either.
func refusedOf(err error) (*Refused, bool) {
	for ; err != nil; err = errors.Unwrap(err) {
		if r, ok := err.(*Refused); ok { //nolint:errorlint // see above
			return r, true
		}
	}
	return nil, false
}

// Err returns r, or nil when it names no resource.
func (r *Refused) Err() error {
	if r == nil || len(r.Resources) == 0 {
		return nil
	}
	return r
}

// maxRefusalsNamed bounds the length of a NACK's text.
const maxRefusalsNamed = 20

// shortType returns the message name of a type URL: "Cluster".
func shortType(typeURL string) string {
	return typeURL[strings.LastIndexByte(typeURL, '.')+1:]
}
