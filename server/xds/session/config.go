package session

import (
	"cmp"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/wire"
)

// Config is what all sessions of a server share.
type Config struct {
	Encoder *snapshot.Encoder
	// TTLEncoder encodes resources with Timing.TTL.
	TTLEncoder *snapshot.Encoder
	// ResourceErrors: responses name the resources that a client asked for and that do not
	// exist.
	ResourceErrors bool
	// ReportTargets: sessions of Envoys report Effect.Target.
	ReportTargets bool
	// MaxSubscriptions and MaxTypes bound the names and types that a stream subscribes to; zero
	// or less is no limit.
	MaxSubscriptions, MaxTypes int
	Timing                     Timing
	Placeholders               PlaceholderSecrets
}

// Timing says how long sessions wait. Zero fields mean the defaults. Gate, Settle and Ack are extended
// while the connection carries 4 KiB a second or more.
type Timing struct {
	// Gate bounds how long routes wait for the acknowledgement of the clusters that they may
	// need. Envoy itself waits up to 15 s for endpoints. Default 5s.
	Gate time.Duration
	// Linger is how long a gRPC client keeps clusters that it still asks for after it
	// acknowledged the routes that no longer use them, and Envoy unused shards of API keys and clusters
	// for internal listeners. Default 1s.
	Linger time.Duration
	// WarmUp is how long grpc-go has to ask for a new cluster and its endpoints before its
	// routes switch to the cluster; a tenth of that once it acknowledged both. Default 2s.
	WarmUp time.Duration
	// Retry is how long after a refusal the same content is sent again: the reason may
	// pass. It doubles each time, up to five minutes. Default 1s.
	Retry time.Duration
	// Settle is how long a client that came back has to ask for all its types before it is
	// sent removals, or routes without having asked for clusters. Envoy asks for everything
	// within a few milliseconds, in no fixed order. Default 2s.
	Settle time.Duration
	// CatchUp bounds how long a data plane that has a newer version than this server waits
	// for the server to get it. Default 10s.
	CatchUp time.Duration
	// TTL is how long clients that support it keep resources without a heartbeat. Default 0:
	// for ever, so that data planes outlive the control plane.
	TTL time.Duration
	// Ack is how long a response may stay unread or unanswered before the stream ends.
	// Default 5m.
	Ack time.Duration
}

// WithDefaults replaces zero fields by their defaults.
func (t Timing) WithDefaults() Timing {
	t.Gate = cmp.Or(t.Gate, 5*time.Second)
	t.Linger = cmp.Or(t.Linger, time.Second)
	t.WarmUp = cmp.Or(t.WarmUp, 2*time.Second)
	t.Retry = cmp.Or(t.Retry, time.Second)
	t.Settle = cmp.Or(t.Settle, 2*time.Second)
	t.CatchUp = cmp.Or(t.CatchUp, 10*time.Second)
	t.Ack = cmp.Or(t.Ack, 5*time.Minute)
	return t
}

// Family is the implementation of a client, where sessions treat them differently.
type Family uint8

const (
	// Other clients are treated like an Envoy.
	Other Family = iota
	Envoy
	// GRPC: one of gRPC's own clients. They ask for one type after the other, by name.
	GRPC
	// Muster: a client that applies revisions whole, by their manifest.
	Muster
)

// Client describes the client of a stream, from its first request.
type Client struct {
	Family Family
	// Agent is name/version.
	Agent string
	View  snapshot.View
	// Version is the revision that a client of muster's has in service. The versions of its
	// resources do not show it when the last change was a removal.
	Version wire.Version
	// AgentAt is the last Effect.Target that the client's agent has applied; nil without one.
	AgentAt *snapshot.Snapshot
	// Delta: the stream speaks the incremental protocol, not state of the world.
	Delta bool
	// OnlyType is the type of a per-type stream; empty on ADS.
	OnlyType string
	// TTL and Wrapped: the client takes resources that expire, and in the
	// state-of-the-world protocol resources with a name and version.
	TTL, Wrapped bool
	// TrafficNotices: the client has the feature wire.TrafficNotices.
	TrafficNotices bool
}

// Limit names a limit of a session.
type Limit string

// The limits, by their names in the metrics.
const (
	LimitSubscriptions Limit = "subscriptions"
	LimitTypes         Limit = "types"
	LimitWaiting       Limit = "requests_while_catching_up"
)

// LimitError ends a stream that went over a limit.
type LimitError struct {
	Limit  Limit
	status *status.Status
}

func overLimit(limit Limit, format string, args ...any) error {
	return &LimitError{limit, status.Newf(codes.ResourceExhausted, format, args...)}
}

func (e *LimitError) Error() string { return e.status.Err().Error() }

// GRPCStatus returns the status that the client gets.
func (e *LimitError) GRPCStatus() *status.Status { return e.status }
