package dataplane

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/disk"
	nodeinfo "github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/quiet"
	"github.com/musterhq/muster/internal/release"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/wire"
)

// Client subscribes to a group and applies it through a Handler.
type Client struct {
	// Read-only after New.
	cfg      Config
	node     *corev3.Node
	upstream *Upstream
	log      *slog.Logger
	disk     *disk.Disk

	suspensions chan suspension

	// Used from the goroutine of Run.
	picker      *picker
	fingerprint string // of the upstream, before the last attempt
	moves       int    // to a better server, since a stream last stayed
	cache       *cache // nil without CacheDir; only for the operations of files
	files       *disk.Files
	writes      uint64  // counts the states given to the cache
	floorLost   bool    // the floor on disk is not known
	unsaved     unsaved // zero while the disk is up to date
	floor       version // the highest version that was ever in service
	regrouping  bool    // the next stream names no version, because the server has another group for the name
	// skippedTypes are types over which an upstream without Manifests ends streams, with the
	// end of the time for which the client does not subscribe to them.
	skippedTypes map[string]time.Time

	// unserved is a configuration from disk that the handler failed to apply; it is tried
	// again before each attempt to reach a server. retained are resources that stay on
	// disk though they are not in service.
	unserved, retained *State

	resumed     bool         // from a suspension, since the last stream began
	reached     bool         // the last server answered, so news of it from other clients does not matter
	searching   *storeSearch // nil unless the fallback store is being searched
	nextSearch  time.Time
	storeWriter *storeWriter // nil unless the client writes to the fallback store
	parts       sync.WaitGroup

	failures quiet.Log // of attempts to get a configuration

	started atomic.Bool
	state   atomic.Pointer[State] // in service
	// lastCert is the last result of certificate, for operations of the disk, which must not wait for another.
	lastCert atomic.Pointer[x509.Certificate]

	mu     sync.Mutex
	status Status // guarded by mu
}

// Status is a client's condition at one moment.
type Status struct {
	// Server is the server whose stream is open; empty while there is none.
	Server string
	// Since is when the stream was opened or lost; zero before the first.
	Since time.Time
	// LastError is why the last stream ended, or could not be opened; nil while one is
	// open.
	LastError error
	// Epoch and Revision are the version in service.
	Epoch, Revision uint64
	// Configured reports whether a configuration is in service; Cached, whether it comes
	// from disk or from the fallback store and no server has confirmed it.
	Configured, Cached bool
	// Refused are the resources that the handler refused, of which an older version or
	// none is in service.
	Refused []Refusal
	// Failed is why the newest update is not in service; nil when it is.
	Failed error
	// Unsaved is why CacheDir lacks the configuration in service; nil when it has it, and without
	// CacheDir. The client repeats the write until it succeeds.
	Unsaved error
}

// Subscribe follows a group until ctx ends. It is New and Run in one call, for callers that need
// neither State nor Status.
func Subscribe(ctx context.Context, cfg Config) error {
	c, err := New(cfg)
	if err != nil {
		return err
	}
	return c.Run(ctx)
}

// New returns a client, which does nothing before Run.
func New(cfg Config) (*Client, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	c := &Client{cfg: cfg, upstream: cfg.Upstream, log: cfg.Logger, retained: emptyState(), disk: cmp.Or(cfg.Disk, disk.New(cfg.CacheDir))}
	c.suspensions = make(chan suspension)
	if c.upstream == nil {
		c.upstream, err = NewUpstream(UpstreamConfig{
			Servers: cfg.Servers, CurrentServers: cfg.CurrentServers, TLS: cfg.TLS, RenewTLS: cfg.RenewTLS, Insecure: cfg.Insecure, Compress: cfg.Compress,
			DialOptions: cfg.DialOptions, Keepalive: cfg.Timing.Keepalive, Logger: cfg.Logger,
		})
		if err != nil {
			return nil, err
		}
	}
	if c.node, err = nodeOf(&cfg); err != nil {
		return nil, err
	}
	c.picker = newPicker(c.upstream.servers, cfg.Order, cfg.NodeID, cfg.Timing)
	c.state.Store(emptyState())
	return c, nil
}

func nodeOf(cfg *Config) (*corev3.Node, error) {
	metadata, err := structpb.NewStruct(cfg.Metadata)
	if err != nil {
		return nil, fmt.Errorf("dataplane: metadata: %w", err)
	}
	metadata.Fields[wire.MetadataGroup] = structpb.NewStringValue(cfg.Group)
	node := &corev3.Node{
		Id:                   cfg.NodeID,
		Cluster:              cfg.Group,
		Metadata:             metadata,
		UserAgentName:        cfg.UserAgentName,
		UserAgentVersionType: &corev3.Node_UserAgentVersion{UserAgentVersion: cfg.UserAgentVersion},
	}
	if cfg.Manifest != ManifestOff {
		node.ClientFeatures = []string{wire.WholeRevisions}
		if cfg.CatchAllParts {
			node.ClientFeatures = append(node.ClientFeatures, wire.CatchAllParts)
		}
		if !cfg.WriteFallbackStore { // the store must keep getting the stable side
			node.ClientFeatures = append(node.ClientFeatures, wire.Stageable)
		}
	}
	if cfg.TrafficWatched != nil {
		node.ClientFeatures = append(node.ClientFeatures, wire.TrafficNotices)
	}
	node.ClientFeatures = append(node.ClientFeatures, release.Current.Feature())
	return node, nil
}

// nodeAt returns the node with the newest version that was in service. The versions of
// resources do not show a revision that only removed some.
func (c *Client) nodeAt(v version) *corev3.Node {
	node := proto.CloneOf(c.node)
	if v.Epoch != 0 {
		node.Metadata.Fields[wire.MetadataVersion] = structpb.NewStringValue(v.String())
		if held := c.State().Manifest().GetGroup(); held != "" && followsName(&c.cfg) {
			node.Metadata.Fields[nodeinfo.MetadataHeldGroup] = structpb.NewStringValue(held)
		}
	}
	if len(c.picker.servers) > 1 || c.cfg.Timing.Rebalance < 0 {
		node.ClientFeatures = append(node.ClientFeatures, wire.ChoosesServer)
	}
	if c.cfg.Successor && c.Status().Since.IsZero() {
		node.ClientFeatures = append(node.ClientFeatures, wire.Successor)
	}
	return node
}

// State returns the configuration in service. It is safe for concurrent use.
func (c *Client) State() *State { return c.state.Load() }

// Status returns the client's condition. It is safe for concurrent use.
func (c *Client) Status() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status
}

// ErrStarted is returned by a second Run.
var ErrStarted = errors.New("dataplane: the client has already been run")

// Run applies the configuration on disk, if there is one, and then subscribes until ctx ends.
// While no server answers it reads the fallback store. It returns nil when ctx has ended, after
// all its goroutines, and an error only if the cache directory cannot be used. It can be called
// once.
func (c *Client) Run(ctx context.Context) error {
	if c.started.Swap(true) {
		return ErrStarted
	}
	ctx, cancel := context.WithCancel(ctx)
	defer c.parts.Wait()
	defer cancel()
	if c.cfg.WriteFallbackStore {
		c.storeWriter = newStoreWriter(&c.cfg)
		c.parts.Go(func() { c.storeWriter.run(ctx) })
	}
	if c.cfg.CacheDir != "" {
		if err := c.useCache(); err != nil {
			return err
		}
		defer c.closeCache()
		if err := c.applyCached(ctx); err != nil {
			return err
		}
	}
	if c.cfg.Hooks.CacheLoaded != nil {
		c.cfg.Hooks.CacheLoaded()
	}
	if !c.Status().Configured {
		c.startSearch(ctx, c.cfg.Timing.FallbackStore)
	}
	fresh, byName, moveTo := false, false, ""
	for ctx.Err() == nil {
		if c.cache != nil && c.cache.unread.Load() && c.writes == 0 {
			if err := c.applyCached(ctx); err != nil {
				return err
			}
		}
		if !c.waitWhilePaused(ctx) {
			return nil
		}
		if s := c.unserved; s != nil {
			c.unserved = nil
			if !c.Status().Configured {
				c.applySaved(ctx, s, "disk")
			}
		}
		c.picker.set(c.upstream.Addresses(ctx))
		c.resetIfChanged(ctx)
		c.dropEarlierGroup(ctx)
		_, wait := c.picker.next(time.Now())
		if wait > 0 { // every server has failed
			c.searchNow(ctx)
		}
		kept, ok := c.waitToRetry(ctx, wait)
		if !ok {
			return nil
		}
		if kept == nil && c.paused() {
			continue
		}
		if wait > 0 {
			c.picker.set(c.upstream.Addresses(ctx))
		}
		server, _ := c.picker.next(time.Now()) // another client may have reached one in the meantime
		server, moveTo = cmp.Or(moveTo, server), ""
		var result streamResult
		if kept == nil {
			c.resumed = false
			result = c.stream(ctx, server, fresh, byName)
			kept = result.fromStore
			if c.regrouping = !c.regrouping && result.lasted == 0 && status.Code(result.err) == nodeinfo.OtherGroup; c.regrouping {
				c.log.Info("the group's name leads to another group", "server", server, "reason", result.err)
				fresh, moveTo = true, server
				continue
			}
		}
		if ctx.Err() != nil {
			return nil
		}
		if kept != nil {
			c.applyFromStore(ctx, kept)
			continue
		}
		if result.lasted >= stayed {
			c.moves = 0
		}
		if moveTo = result.moveTo; moveTo != "" {
			c.log.Info("moving to another server", "from", server, "to", moveTo)
			c.picker.worked(server)
			c.moves++
			fresh, byName = false, false
			continue
		}
		if errors.Is(result.err, errRecovered) || errors.Is(result.err, errPinged) {
			continue
		}
		if c.resumed && status.Code(result.err) == codes.Aborted {
			continue // a successor that failed had replaced the stream
		}
		if c.upstream.refusedCompression(server, result.err) {
			c.log.Warn("the upstream cannot decompress, retrying without compression", "server", server)
			continue
		}
		if c.skipType(result, time.Now()) {
			continue
		}
		fresh = errors.Is(result.err, errIncomplete) || tookTooLong(result.err)
		if !byName && status.Code(result.err) == codes.FailedPrecondition {
			// The server no longer knows the relay's digest: not a failure.
			byName, moveTo = true, server
			continue
		}
		byName = false
		c.streamEnded(ctx, server, result)
	}
	return nil
}

func (c *Client) paused() bool { return c.cfg.Paused != nil && c.cfg.Paused() }

// waitWhilePaused reports false if ctx ends.
func (c *Client) waitWhilePaused(ctx context.Context) bool {
	for c.paused() {
		c.picker.reset()
		if !sleep.For(ctx, min(time.Second, c.cfg.Timing.BackoffMax)) {
			return false
		}
		select {
		case <-c.saveDue():
			c.saveAgain()
		case s := <-c.suspensions:
			if !c.suspend(ctx, s) {
				return false
			}
		default:
		}
	}
	return true
}

// resetIfChanged forgets all failures if the servers or the certificate have changed, and reports that.
func (c *Client) resetIfChanged(ctx context.Context) bool {
	before := c.fingerprint
	if c.fingerprint = c.upstream.Fingerprint(ctx); c.fingerprint == before {
		return false
	}
	c.picker.reset()
	return true
}

// skipTypeFor is how long a type is left out of subscriptions after a stream ended over it.
const skipTypeFor = 10 * time.Minute

// skipType reports whether the stream ended because the upstream does not have a type, as with
// go-control-plane's LinearCache and MuxCache. The next streams do not subscribe to it.
func (c *Client) skipType(r streamResult, now time.Time) bool {
	st, ok := status.FromError(r.err)
	if !ok || r.missingType == "" {
		return false
	}
	asked := c.currentConfig(now)
	switch {
	case asked.Manifest == ManifestOff && (st.Code() == codes.Unknown || st.Code() == codes.InvalidArgument):
	case asked.Manifest == ManifestAuto && st.Code() == codes.Unknown && c.floor == (version{}) && len(c.cfg.ManifestKeys) == 0 && strings.Contains(st.Message(), r.missingType):
		// Muster does not end streams like this.
	default:
		return false
	}
	if r.missingType != ManifestType && len(asked.TypeURLs) < 2 {
		c.skippedTypes = nil // the types are not the reason
		return false
	}
	if c.skippedTypes == nil {
		c.skippedTypes = map[string]time.Time{}
	}
	c.skippedTypes[r.missingType] = now.Add(skipTypeFor)
	c.log.Warn("the upstream closes streams that request this type, subscribing without it", "type", r.missingType, "for", skipTypeFor, "error", r.err)
	return true
}

// currentConfig returns the configuration with the types to subscribe to.
func (c *Client) currentConfig(now time.Time) *Config {
	cfg := c.cfg
	cfg.TypeURLs = slices.DeleteFunc(slices.Clone(cfg.TypeURLs), func(t string) bool { return now.Before(c.skippedTypes[t]) })
	if now.Before(c.skippedTypes[ManifestType]) {
		cfg.Manifest = ManifestOff
	}
	return &cfg
}

// unconfiguredRetryMax is the longest wait before a server is tried again while nothing is in
// service.
const unconfiguredRetryMax = 5 * time.Second

// settled is how long a stream must last before its server's failures are forgotten.
const settled = 5 * time.Second

// streamEnded handles the end of a stream.
func (c *Client) streamEnded(ctx context.Context, server string, r streamResult) {
	c.reached = r.lasted > 0
	if r.lasted > 0 {
		c.log.Warn("xDS stream ended", "server", server, "error", r.err, "after", r.lasted)
		c.failures.Reset()
	} else {
		c.mu.Lock()
		c.status.LastError = r.err
		c.mu.Unlock()
		c.cfg.Hooks.unreachable(server, r.err)
		message := "cannot reach the control plane"
		if isServerError(r.err) {
			message = "control plane refused the stream"
		}
		c.failures.Warn(c.log, message, "server", server, "error", r.err)
	}
	if errors.Is(r.err, errBehind) && c.cache != nil {
		c.log.Warn("the server has an older version than this data plane: it lags, or the control plane was rebuilt and needs a higher epoch", "server", server)
	}
	if r.lasted >= settled {
		c.picker.worked(server)
	}
	atMost := c.cfg.Timing.BackoffMax
	if !c.Status().Configured {
		atMost = min(atMost, unconfiguredRetryMax)
	}
	c.picker.failed(server, time.Now(), atMost)
	if r.lasted > 0 {
		sleep.For(ctx, c.picker.spread())
	}
}

// isServerError reports whether an error comes from the server, not from the connection.
func isServerError(err error) bool {
	st, ok := status.FromError(err)
	return ok && st.Code() != codes.Unavailable && st.Code() != codes.Canceled && st.Code() != codes.DeadlineExceeded
}

// applyCached applies the last good configuration on disk. If the disk hangs, it sets unread.
func (c *Client) applyCached(ctx context.Context) error {
	c.certificate() // for checkCached
	found, err := c.readCache()
	if errors.Is(err, disk.ErrHung) {
		c.failures.Error(c.log, "cannot read the cache; starting without it", "error", err)
		c.cache.unread.Store(true)
		c.floorLost = true
		return nil
	}
	c.cache.unread.Store(false)
	c.floor, c.floorLost = c.floor.Max(found.floor), found.floorLost
	if found.state == nil {
		return err
	}
	state := found.state.only(c.cfg.TypeURLs) // it may have had more types
	if at := wire.NewVersion(state.Epoch(), state.Revision()); c.cfg.WriteAhead && (at.Less(c.floor) || c.floorLost) {
		c.log.Error("cached configuration is not served until a server sends a newer one: it may be older than the last one served",
			"epoch", at.Epoch, "revision", at.Revision, "newest_epoch", c.floor.Epoch, "newest_revision", c.floor.Revision)
		c.state.Store(state)
		return nil
	}
	c.floor = c.floor.Max(wire.NewVersion(state.Epoch(), state.Revision())) // should the handler fail now
	c.applySaved(ctx, state, "disk")
	return nil
}

// applySaved applies a whole configuration from disk or from the fallback store.
func (c *Client) applySaved(ctx context.Context, state *State, from string) {
	started := time.Now()
	s := newSession(&c.cfg, c.State(), c.floor, false)
	s.received = state
	s.touched = touchedBy(state)
	s.touchAll() // removes resources in service that are not in state
	u := s.update(c.cfg.Group)
	u.Epoch, u.Revision, u.Cached = state.Epoch(), state.Revision(), true
	u.Whole = state.whole(c.cfg.TypeURLs)
	u.State = u.State.at(u.Epoch, u.Revision)
	if c.cfg.WriteAhead && from != "disk" {
		c.persist(u.Previous, u.State, u)
	}
	_, err := c.apply(ctx, s, u)
	c.retain(state, s.applied, err)
	if ctx.Err() != nil && err != nil {
		return // the handler was cancelled
	}
	if _, partly := refusedOf(err); err != nil && !partly {
		c.log.Error("cannot apply the last known good configuration", "from", from, "epoch", u.Epoch, "revision", u.Revision, "error", err)
		if from == "disk" {
			c.unserved = state
		}
		return
	}
	if !c.cfg.WriteAhead && from != "disk" && s.applied != u.Previous {
		c.persist(u.Previous, s.applied, u)
	}
	c.log.Info("last known good configuration in service", "from", from, "epoch", u.Epoch, "revision", u.Revision,
		"took", time.Since(started), "error", err)
}

// dropEarlierGroup takes a configuration out of service that a new certificate shows to be a deleted group's.
// A relay's clients cannot go back, so it waits for the later group's configuration.
func (c *Client) dropEarlierGroup(ctx context.Context) {
	reason := checkEarlierGroup(c.certificate(), c.State().Manifest())
	if reason == nil || c.cfg.WriteAhead {
		return
	}
	c.failures.Error(c.log, "configuration taken out of service", "reason", reason)
	s := newSession(&c.cfg, c.State(), version{}, false)
	s.received, s.touched = emptyState(), touchedBy(emptyState())
	s.touchAll()
	u := s.update(c.cfg.Group)
	u.Epoch, u.Revision, u.Cached, u.Whole, u.State = 0, 0, true, false, emptyState()
	if err := c.callHandler(ctx, u); err != nil {
		c.failures.Error(c.log, "cannot take the configuration out of service", "error", err)
		return
	}
	c.state.Store(emptyState())
	c.retained, c.unsaved = emptyState(), unsaved{}
	c.mu.Lock()
	c.status = Status{Since: c.status.Since, LastError: c.status.LastError}
	c.mu.Unlock()
	c.discardFloor()
}

// checkCached checks a configuration on disk before it is served.
func (c *Client) checkCached(s *State) error {
	if err := checkEarlierGroup(c.lastCert.Load(), s.Manifest()); err != nil || !c.cfg.WriteAhead {
		return err
	}
	return s.verify("", c.cfg.TypeURLs, c.cfg.ManifestKeys)
}

func touchedBy(state *State) map[string]map[string]struct{} {
	touched := map[string]map[string]struct{}{}
	for _, t := range state.Types() {
		if t == ManifestType {
			continue
		}
		names := make(map[string]struct{}, state.Len(t))
		for r := range state.All(t) {
			names[r.Name] = struct{}{}
		}
		touched[t] = names
	}
	return touched
}

// apply calls the handler, records its answer and calls the hooks.
func (c *Client) apply(ctx context.Context, s *session, u *Update) ([]*pendingResponse, error) {
	started := time.Now()
	err := c.callHandler(ctx, u)
	a := Applied{
		Epoch: u.Epoch, Revision: u.Revision, Whole: u.Whole, Cached: u.Cached,
		Took: time.Since(started), Err: err,
	}
	for _, t := range u.Types {
		a.Upserted += len(t.Upsert)
		a.Removed += len(t.Remove)
	}
	if refused, ok := refusedOf(err); ok {
		for _, r := range refused.Resources {
			if !u.changes(r.TypeURL, r.Name) {
				c.log.Error("the handler refuses a resource that is not in the update; does it have another type?", "type", r.TypeURL, "name", r.Name)
			}
		}
	}
	acks := s.done(u, err)
	if _, partly := refusedOf(err); err == nil || partly {
		c.keepReferenced(ctx, s, u)
	}
	c.serve(s, u, err)
	c.cfg.Hooks.applied(a)
	return acks, err
}

// callHandler turns a panic into a refusal, so that a bad update does not end the data plane.
func (c *Client) callHandler(ctx context.Context, u *Update) (err error) {
	defer func() {
		if p := recover(); p != nil {
			c.log.Error("handler panicked", "panic", p, "stack", string(debug.Stack()))
			err = fmt.Errorf("the data plane failed to apply the update: %v", p)
		}
	}()
	err = c.cfg.Handler.Apply(ctx, u)
	if refused, ok := refusedOf(err); ok && refused.Err() == nil {
		return nil // it names nothing
	}
	return err
}

// serve publishes the state after an update.
func (c *Client) serve(s *session, u *Update, err error) {
	state := s.applied
	c.state.Store(state)
	c.floor = c.floor.Max(wire.NewVersion(state.Epoch(), state.Revision()))
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, partly := refusedOf(err); err != nil && !partly {
		c.status.Failed = err
		return
	}
	c.status.Failed = nil
	c.status.Epoch, c.status.Revision = state.Epoch(), state.Revision()
	c.status.Configured, c.status.Cached = true, u.Cached
	c.status.Refused = s.refusals()
	if len(c.status.Refused) == 0 && u.Whole {
		c.storeWriter.offer(state, u.Cached)
	}
}
