package session

import (
	"time"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Effect is a response to send, or an event to report. One of them is set: Frame with Nonce and
// Sent, or one of the other fields.
type Effect struct {
	// Frame is the response to send, with the nonce; Sent describes it.
	Frame *snapshot.Frame
	Nonce uint64
	Sent  Sent
	// ForWatch: the response only serves a watch of the traffic, and is no event of the data plane's status.
	ForWatch bool
	// RefusedType is the type of a refused response. A Nacked follows when it is known which
	// of its resources are bad.
	RefusedType string

	Subscribed *Subscribed
	Acked      *Acked
	Nacked     *Nacked
	Cleared    *Cleared
	// Synced is the version up to which the client has acknowledged everything.
	Synced wire.Version
	// Target is the snapshot that an Envoy is about to get, which may be an interim one. Its agent must apply it before the next response is sent.
	Target *snapshot.Snapshot
	// Ahead is a version that the client has and this server does not have yet.
	Ahead wire.Version
}

// Subscribed is a subscription to a type.
type Subscribed struct {
	TypeURL string
	// Names is the number of resources subscribed to by name.
	Names    int
	Wildcard bool
	// Listeners are the sorted names of the listeners that one of gRPC's own clients
	// subscribes to: what it calls, or listens on. At most 100.
	Listeners []string
}

// Sent describes a response that was sent.
type Sent struct {
	TypeURL string
	// From is the data plane's version of the type, zero at first. To is its version once it
	// has accepted all responses of the push.
	From, To wire.Version
	// Resources and Removed count the resources and removals in the response.
	Resources, Removed, Bytes int
}

// Acked is an acknowledged response.
type Acked struct {
	TypeURL string
	// Version is the newest of which the data plane has every resource of the type.
	Version wire.Version
	// Cleared names the resources that were refused before and are accepted now.
	Cleared []string
	// After is the time since the response was sent, SincePublished the time since the
	// snapshot was published; 0 when unknown.
	After, SincePublished time.Duration
}

// Cleared are refused resources that the group or the subscription no longer has.
type Cleared struct {
	TypeURL string
	Names   []string
}

// Nacked reports refused resources. They are not sent again until their content changes, or
// some time has passed.
type Nacked struct {
	TypeURL string
	// Detail is the data plane's reason.
	Detail  string
	Refused []Refused
	// Truncated counts the refused resources that are not listed.
	Truncated int
}

// Refused is one refused resource.
type Refused struct {
	Name string
	// Version is the refused version and Rev the revision that brought it.
	Version string
	Rev     uint64
	// Serving is the version that the data plane keeps; empty when it has none, or when
	// that is unknown.
	Serving string
	// Origins are the objects behind the resource, nearest first.
	Origins []resource.Key
	// Detail is the data plane's reason for this resource, if it gave one for each.
	Detail string
}
