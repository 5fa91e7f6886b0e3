package xds

import (
	"context"
	"io"
	"log/slog"
	"math"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/server/snapshot"
	"github.com/musterhq/muster/server/xds/session"
)

// Config configures a Server.
type Config struct {
	// Source provides the snapshots. Required.
	Source Source
	// Authorize returns the group of a data plane, given the peer in ctx and the node's own
	// description, or the gRPC status with which it is refused. Required.
	Authorize func(ctx context.Context, node *corev3.Node) (group string, err error)
	// Admit is called before a data plane gets the first snapshot with another GroupCreated, and returns
	// the gRPC status with which it is refused. It must not block. Default: all are admitted.
	Admit func(ctx context.Context, snap *snapshot.Snapshot) error
	// Observer receives events. Default: none.
	Observer Observer
	// TurnedAway is called for each data plane that is refused for a reason that somebody has
	// to remove. The stream's ID is 0 if it never began. It must not block. Default: no call.
	TurnedAway func(*Stream, error)
	// Limits bound what data planes can ask for.
	Limits Limits
	// Timing says how long sessions wait.
	Timing Timing
	// Encoder is shared with other servers of the process; nil makes one.
	Encoder *snapshot.Encoder
	// ResourceErrors adds resource_errors to responses, for resources that a client asked for
	// and that do not exist. Default off: published clients do not read them, and one that
	// does may fail where it would have waited.
	ResourceErrors bool
	// Agent says that this is the agent of its clients. It then keeps no encoded responses.
	Agent bool
	// Metrics is where the metrics are registered; nil for nowhere.
	Metrics prometheus.Registerer
	// Logger receives structured logs. Default: none.
	Logger *slog.Logger
}

// Timing says how long sessions wait. Zero fields mean the defaults.
type Timing = session.Timing

// DefaultTiming returns the defaults.
func DefaultTiming() Timing { return Timing{}.WithDefaults() }

// Limits bound what data planes can ask for. Zero fields mean the defaults;
// negative ones no limit.
type Limits struct {
	// Connections bounds the open connections, in total and per peer IP address;
	// see Server.Listener. Defaults 20000 and 2000.
	Connections, ConnectionsPerAddress int
	// StreamsPerConnection bounds the open streams of a connection. Default 1000: an Envoy
	// without ADS has one per resource. A relay has one or two per group and may have 20
	// times as many.
	StreamsPerConnection int
	// FirstMessage is how long a data plane may wait before it sends the first request of a
	// stream. It is extended while data arrives with 4 KiB a second for each such stream. Default 10s.
	FirstMessage time.Duration
	// MessageSize bounds a request, in bytes: a reconnecting client sends the
	// version of everything it holds. Default 64 MiB.
	MessageSize int
	// Subscriptions bounds the names that a stream subscribes to, of all types.
	// Default 100000.
	Subscriptions int
	// Types bounds the types that a stream subscribes to. Default 32.
	Types int
	// ColdStarts bounds how many large first requests are worked on at a time. Default 64.
	ColdStarts int
	// Replacements bounds how often per minute a newer stream of the same node id may replace
	// a stream: two data planes with one id would otherwise take turns for ever. Default 6.
	Replacements int
	// ConnectionAge is how long a connection lives before its data plane has to connect again,
	// which spreads data planes over servers; it varies by a tenth. Streams end within
	// ConnectionAgeGrace. Default no limit, and 1m.
	ConnectionAge, ConnectionAgeGrace time.Duration
	// Keepalive is how often idle connections are pinged, KeepaliveTimeout how long the answer
	// may take. Defaults 30s and 20s.
	Keepalive, KeepaliveTimeout time.Duration
	// MinPing is the shortest time between pings of a client; more pings close its connection.
	// Default 5s.
	MinPing time.Duration
}

// DefaultLimits returns the defaults.
func DefaultLimits() Limits { return Limits{}.withDefaults() }

// maxStreams returns how many streams a data plane may have on one connection.
func (l Limits) maxStreams() int {
	if l.StreamsPerConnection < 0 {
		return math.MaxInt
	}
	return l.StreamsPerConnection
}

func (l Limits) withDefaults() Limits {
	orDefault(&l.Connections, 20000)
	orDefault(&l.ConnectionsPerAddress, 2000)
	orDefault(&l.StreamsPerConnection, 1000)
	orDefault(&l.FirstMessage, 10*time.Second)
	orDefault(&l.MessageSize, 64<<20)
	orDefault(&l.Subscriptions, 100000)
	orDefault(&l.Types, 32)
	orDefault(&l.ColdStarts, 64)
	orDefault(&l.Replacements, 6)
	orDefault(&l.ConnectionAgeGrace, time.Minute)
	orDefault(&l.Keepalive, 30*time.Second)
	orDefault(&l.KeepaliveTimeout, 20*time.Second)
	orDefault(&l.MinPing, 5*time.Second)
	return l
}

func orDefault[T comparable](v *T, def T) {
	var zero T
	if *v == zero {
		*v = def
	}
}

func (c Config) withDefaults() Config {
	if c.Observer == nil {
		c.Observer = NopObserver{}
	}
	if c.TurnedAway == nil {
		c.TurnedAway = func(*Stream, error) {}
	}
	c.Limits = c.Limits.withDefaults()
	c.Timing = c.Timing.WithDefaults()
	if c.Encoder == nil {
		var bounds snapshot.EncoderConfig
		if c.Agent { // no other data plane will need its responses
			bounds.MaxBytes = -1
		}
		c.Encoder = snapshot.NewEncoder(bounds)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	return c
}
