package xds

import (
	"crypto/x509"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
	"github.com/musterhq/muster/wire"
)

// Source provides the snapshots of groups. [Hub] is the usual one.
type Source interface {
	// Subscribe returns a feed of a group's snapshots for a node. The source calls wake after
	// every change of Current, from any goroutine and perhaps with a lock held; wake does not
	// block. The data plane gets the error: as it is if that is a gRPC status, else as
	// UNAVAILABLE.
	Subscribe(group string, node *corev3.Node, wake func()) (Feed, error)
}

// Feed is one subscription. Its methods may be called concurrently.
type Feed interface {
	// Current returns the newest snapshot. Nil means not ready: the data plane is refused, and
	// not sent an empty configuration.
	Current() *snapshot.Snapshot
	// Close ends the subscription. The source does not call wake after it returned.
	Close()
}

// Stream identifies one stream of one data plane. It is immutable.
type Stream struct {
	// ID is unique among the streams of this process and never 0.
	ID uint64
	// Group and Node name the data plane.
	Group, Node string
	// UserAgent is name/version, for example `envoy/1.40.0`; may be empty.
	UserAgent string
	// Level is the number of the release that the client states; 0 for none.
	Level uint32
	// Protocol is `delta` or `sotw`.
	Protocol string
	// TypeURL is the type of a per-type stream; empty for ADS.
	TypeURL string
	// Relay: the client is a relay, not a data plane.
	Relay bool
	// Proxyless: the client is one of gRPC's own, which have a stream per target.
	Proxyless bool
	// Labels are those of the node's metadata. Stageable: it gets the candidate of a rollout when it is in
	// the cohort.
	Labels    map[string]string
	Stageable bool
	// Address is the peer's.
	Address string
	// Certificate is the peer's verified certificate; nil without one.
	Certificate *x509.Certificate
	// ConnectedAt is when the stream's first request was accepted.
	ConnectedAt time.Time
	// MaxStreams is how many streams the server accepts on the connection; 0 when unknown.
	MaxStreams int
	// Warnings, if set, returns what the data plane cannot honour of the group's newest revision. It does
	// not block.
	Warnings func() []string
}

// Sole reports whether a data plane has one stream of this kind: that of ADS, or of a type that
// it subscribes to as a whole. Of other types an Envoy without ADS has a stream per resource.
func (s *Stream) Sole() bool {
	return s.TypeURL == "" || s.TypeURL == wire.ClusterType || s.TypeURL == wire.ListenerType
}

// Observer receives the events of streams. The calls of one stream come in order, those of
// different streams concurrently. They must not block, nor keep the slices that they are given.
type Observer interface {
	// Connected: the first request was accepted.
	Connected(*Stream)
	// Subscribed: what the data plane subscribes to of a type changed.
	Subscribed(*Stream, Subscribed)
	// Sent: a response was sent.
	Sent(*Stream, Sent)
	// Acked: a response was acknowledged.
	Acked(*Stream, Acked)
	// Nacked: resources were refused and are in quarantine. A refused response of several
	// resources is first sent again in parts; Nacked comes when the bad resources are known.
	Nacked(*Stream, Nacked)
	// Cleared: refused resources were removed, or are no longer subscribed to.
	Cleared(*Stream, Cleared)
	// Synced: the data plane has acknowledged everything up to the version, except refused
	// resources. It also comes for versions that change nothing for the data plane.
	Synced(*Stream, wire.Version)
	// Ahead: the data plane has a newer version than this server. It is sent nothing until
	// this server has that version; the stream ends if that takes too long.
	Ahead(*Stream, wire.Version)
	// Disconnected: the stream ended; err is nil when the data plane ended it.
	Disconnected(s *Stream, err error)
}

// stopObserver is an Observer that distinguishes a data plane that stops from one that is lost.
type stopObserver interface {
	// Stopped: the data plane closed its side of the stream. Disconnected follows.
	Stopped(*Stream)
}

// agentObserver is an Observer that runs plugins for its Envoys, and so must change its configuration in step with them.
type agentObserver interface {
	// Targeted: the Envoy is about to get a snapshot, which may be an interim one. Its stream waits for the call.
	Targeted(*Stream, *snapshot.Snapshot)
	// LastTarget returns the snapshot that an Envoy which connects now has been served with, or nil.
	LastTarget() *snapshot.Snapshot
}

// The events of an Observer.
type (
	Subscribed = session.Subscribed
	Sent       = session.Sent
	Acked      = session.Acked
	Cleared    = session.Cleared
	Nacked     = session.Nacked
	Refused    = session.Refused
)

// NopObserver ignores everything. Embed it to implement a part of Observer.
type NopObserver struct{}

var _ Observer = NopObserver{}

func (NopObserver) Connected(*Stream)              {}
func (NopObserver) Subscribed(*Stream, Subscribed) {}
func (NopObserver) Sent(*Stream, Sent)             {}
func (NopObserver) Acked(*Stream, Acked)           {}
func (NopObserver) Nacked(*Stream, Nacked)         {}
func (NopObserver) Cleared(*Stream, Cleared)       {}
func (NopObserver) Synced(*Stream, wire.Version)   {}
func (NopObserver) Ahead(*Stream, wire.Version)    {}
func (NopObserver) Disconnected(*Stream, error)    {}
