package join

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/quiet"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// KeeperConfig describes a process that joins.
type KeeperConfig struct {
	// Dir is where the certificate is kept. It is created with mode 0700.
	Dir string
	// Role, ID and Hosts are what the process is; see [Subject].
	Role  musterv1.JoinRole
	ID    string
	Hosts []string
	// Token is a join token. It is used when Dir has no certificate that can be renewed, or one for
	// another token, which may be revoked.
	Token string
	// Servers are the host:port of xDS ports of servers or relays. Default: the token's, or else those
	// of the last start.
	Servers []string
	// Source, if set, gives the certificates in place of the cluster. Token and Hosts do not count then.
	Source Source
	Logger *slog.Logger
}

// Keeper keeps a certificate of the cluster's authority in a directory, and renews it. It also keeps the
// cluster's current CAs and servers there. Its methods may be called concurrently, except that only one of
// Run, Await, Update and Renew may run at a time.
type Keeper struct {
	cfg      KeeperConfig
	token    *Token // nil without one
	unusable error  // why Dir had no certificate of this process
	current  atomic.Pointer[Identity]
	servers  atomic.Pointer[[]string]
	streams  streams
	disk     *disk.Disk
	files    *disk.Files // those in Dir
	running  atomic.Bool // Run has begun, so the process has other work than waiting for the disk
	stored   bool        // at the start, Dir had the certificate that the token gave
	failures quiet.Log
	names    names.Resolver

	group    string // see RequireGroup
	newToken bool   // the token has neither given the current certificate nor been refused
	next     int    // the index of the server to ask first

	mu      sync.Mutex
	cluster storedCluster
	latest  *musterv1.WatchClusterResponse
	early   time.Time     // when to renew because the CAs have changed; zero if they have not
	changed chan struct{} // closed and replaced when current or early changes
	due     time.Time     // when to renew a certificate that this process received; else zero
	gave    bool          // the token gave the current certificate to this process
}

// NewKeeper returns a Keeper that has a valid certificate. It gets one if the directory has none.
func NewKeeper(ctx context.Context, cfg KeeperConfig) (*Keeper, error) {
	k, err := OpenKeeper(cfg)
	if err != nil {
		return nil, err
	}
	if err := k.CheckServers(); err != nil {
		return nil, err
	}
	if !k.Identity().expired() {
		k.Try(ctx)
		return k, nil
	}
	if cfg.Source != nil {
		return k, k.firstOffer(ctx, sourceTimeout)
	}
	return k, k.refresh(ctx)
}

// OpenKeeper returns a Keeper for whatever the directory has, without contacting anybody: its certificate
// may be expired or missing until Run gets one. It is for a process that can serve in the meantime.
// It may know no servers; see [Keeper.CheckServers].
func OpenKeeper(cfg KeeperConfig) (*Keeper, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	k := &Keeper{cfg: cfg, changed: make(chan struct{}), streams: streams{open: map[*stream]bool{}, opened: make(chan struct{}, 1)}}
	k.disk = disk.New(filepath.Dir(cfg.Dir))
	k.files = k.disk.Files()
	if cfg.Token != "" && cfg.Source == nil {
		token, err := ParseToken(cfg.Token)
		if err != nil {
			return nil, err
		}
		stored, _ := os.ReadFile(filepath.Join(cfg.Dir, tokenFile)) // without it the token counts as new
		hash := token.Hash()
		k.token, k.stored = &token, bytes.Equal(stored, hash[:])
		k.newToken = !k.stored
		if len(cfg.Servers) == 0 {
			cfg.Servers = token.Servers
		}
	}
	k.setCluster(readCluster(cfg.Dir).configuredWith(cfg.Servers))
	id, err := Read(cfg.Dir)
	if err != nil && cfg.Source == nil {
		if id = salvage(cfg.Dir); id != nil {
			cfg.Logger.Warn("the file of CAs is unusable; trusting the issuer of the certificate", "error", err)
			err = nil
		}
	}
	if err == nil {
		err = id.Check(cfg.Role, cfg.ID, time.Time{})
	}
	if k.unusable = err; err == nil {
		if err := k.use(id); err != nil {
			cfg.Logger.Warn("cannot update the directory of the certificate", "error", err)
		}
	}
	return k, nil
}

// traded reports whether the token gave the certificate.
func (k *Keeper) traded() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.gave || k.stored
}

// Try makes one short attempt to get a certificate, if that may change the process's identity: when there
// is none, a new token or a Source. It logs a failure. Call it before Run.
func (k *Keeper) Try(ctx context.Context) {
	if k.cfg.Source != nil {
		_ = k.firstOffer(ctx, time.Second) // it logs what the Source says
		return
	}
	if k.token == nil || k.Identity() != nil && !k.newToken {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := k.inMemory(k.trade(ctx)); err != nil {
		k.cfg.Logger.Warn("no certificate was issued for the join token; starting with what is on disk", "error", err)
	}
}

// Await returns when the Keeper has a certificate, which may have expired. It retries while no server
// responds, and fails if there is no token or the token is refused.
func (k *Keeper) Await(ctx context.Context) error {
	for failures := 0; k.Identity() == nil; failures++ {
		if k.cfg.Source != nil {
			return k.inMemory(k.firstOffer(ctx, sourceTimeout))
		}
		err := k.inMemory(k.refresh(ctx))
		if err == nil || isRefusal(err) || k.Identity() != nil {
			return err
		}
		k.cfg.Logger.Warn("cannot join yet, retrying", "error", err)
		if !sleep.For(ctx, k.backoff(failures)) {
			return ctx.Err()
		}
	}
	return nil
}

// Servers returns the host:port of the xDS ports to connect to: the configured ones, then the other
// servers of the cluster if a server has named them. The slice is shared; do not modify it.
func (k *Keeper) Servers() []string { return *k.servers.Load() }

var errNoServers = errors.New("no server addresses are configured or contained in the token")

// CheckServers returns an error if the Keeper needs servers and knows none. It will not learn any.
func (k *Keeper) CheckServers() error {
	if len(k.Servers()) > 0 || k.cfg.Source != nil {
		return nil
	}
	return fmt.Errorf("join: %w, and %s is missing or damaged: restart with server addresses or a join token", errNoServers, filepath.Join(k.cfg.Dir, clusterFile))
}

// Files returns the [Files] of the directory.
func (k *Keeper) Files() (identity, authorities string) { return Files(k.cfg.Dir) }

// Identity returns the certificate in use. It is nil until a Keeper from [OpenKeeper] has one.
func (k *Keeper) Identity() *Identity { return k.current.Load() }

// Changed returns a channel that is closed at the next change of the certificate or the CAs, after the
// attempt to write the files.
func (k *Keeper) Changed() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.changed
}

// TLS returns the configuration of one connection to a server or relay of the cluster.
func (k *Keeper) TLS() (*tls.Config, error) {
	id := k.Identity()
	if id == nil {
		return nil, errors.New("join: there is no certificate yet")
	}
	return id.client(), nil
}

// use saves an identity and the cluster, and puts the identity to use even if that fails: a full or hung disk must
// not disconnect the process. k.mu must be held.
func (k *Keeper) use(id *Identity) error {
	err := k.save(id)
	k.current.Store(id)
	close(k.changed)
	k.changed = make(chan struct{})
	return err
}

// unsavedError is a failure to write what the Keeper uses nevertheless.
type unsavedError struct{ error }

func (e unsavedError) Unwrap() error { return e.error }

func isUnsaved(err error) bool {
	_, unsaved := errors.AsType[unsavedError](err)
	return unsaved
}

// save writes the files that differ. k.mu must be held.
func (k *Keeper) save(id *Identity) error {
	cluster, gave, limit := k.cluster, k.gave, disk.AtStart
	if k.running.Load() {
		limit = disk.Patience
	}
	err := k.files.Within(limit, func() error {
		err := id.Save(k.cfg.Dir)
		if err == nil && k.cfg.Source == nil {
			err = cluster.save(k.cfg.Dir)
		}
		if err == nil && gave { // last: it says that the token's certificate is on disk
			hash := k.token.Hash()
			err = replace(filepath.Join(k.cfg.Dir, tokenFile), hash[:])
		}
		return err
	})
	if err != nil {
		return unsavedError{err}
	}
	return nil
}

// Unsaved reports whether the directory lacks the certificate, the CAs or the servers in use, which a restart
// would lose. It does not wait for the disk.
func (k *Keeper) Unsaved() bool { return k.files.Err() != nil }

// Disk returns the disk of the directory, for muster's own programs, which keep their other files beside it.
func (k *Keeper) Disk() *disk.Disk { return k.disk }

// inMemory logs a failure to save, and returns any other.
func (k *Keeper) inMemory(err error) error {
	if !isUnsaved(err) {
		return err
	}
	k.cfg.Logger.Warn("the new certificate is in use, but a restart loses it until it can be saved", "error", err)
	return nil
}

// saveInterval is how often Run repeats a failed save.
const saveInterval = 5 * time.Second

// saveAgain repeats the last save if it failed.
func (k *Keeper) saveAgain() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.Unsaved() && k.save(k.Identity()) == nil {
		k.cfg.Logger.Info("the certificate is saved")
	}
}

// RequireGroup makes Run fail when it gets a certificate for another group than the one that the process
// has started to serve. Call it before Run.
func (k *Keeper) RequireGroup(id string) { k.group = id }

func (k *Keeper) checkGroup() error {
	if id := k.Identity(); id != nil && k.group != "" && id.subject.Group != k.group {
		return fmt.Errorf("the new certificate is for group %s, but this process started with group %s: start it again", id.subject.Group, k.group)
	}
	return nil
}

// Run keeps the certificate valid until ctx ends. It renews it after half of its life, or soon after the
// CAs have changed, and uses the token if it cannot be renewed. What cannot be saved is used from memory
// and saved later. See also [Keeper.DialOption].
func (k *Keeper) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	var parts sync.WaitGroup
	defer parts.Wait()
	defer cancel()
	k.running.Store(true)
	if k.cfg.Source != nil {
		parts.Go(func() { k.follow(ctx) })
	} else {
		parts.Go(func() { k.watch(ctx) })
		parts.Go(func() { k.renew(ctx) })
	}
	retry := time.NewTicker(saveInterval)
	defer retry.Stop()
	for {
		changed := k.Changed()
		if err := k.checkGroup(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-retry.C:
			k.saveAgain()
		}
	}
}

// renew gets a certificate whenever one is due, until ctx ends.
func (k *Keeper) renew(ctx context.Context) {
	k.next = rand.IntN(1 << 16) // spreads the renewals of a fleet
	for failures := 0; ctx.Err() == nil; {
		changed := k.Changed()
		if wait := k.untilDue(); wait > 0 && !k.newToken {
			failures = 0
			sleep.Interruptible(ctx, min(wait, time.Minute), changed) // timers stand still while a machine is suspended
			continue
		}
		k.report(ctx, k.inMemory(k.refresh(ctx)))
		sleep.For(ctx, k.backoff(failures)) // after a success too: the new certificate may be due at once
		failures++
	}
}

// report logs the outcome of a refresh.
func (k *Keeper) report(ctx context.Context, err error) {
	switch id := k.Identity(); {
	case ctx.Err() != nil:
	case err == nil:
		k.failures.Reset()
		k.cfg.Logger.Info("certificate renewed", "expires", id.Expires())
	case id.expired():
		k.failures.Error(k.cfg.Logger, "there is no valid certificate; no changes arrive until a new one is issued", "error", err)
	default:
		k.failures.Warn(k.cfg.Logger, "the certificate could not be renewed yet", "expires", id.Expires(), "error", err)
	}
}

// untilDue returns the time until a new certificate is needed.
func (k *Keeper) untilDue() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	id := k.Identity()
	if id == nil {
		return 0
	}
	due := cmp.Or(k.due, id.RenewAt())
	// The monotonic clock is right when the time is set, and the wall clock when the machine was suspended.
	return min(time.Until(due), time.Until(due.Round(0)), time.Until(cmp.Or(k.early, due)))
}

// schedule sets when to renew a certificate that was just issued. It counts from now, because the dates in
// the certificate are of the server's clock. k.mu must be held.
func (k *Keeper) schedule(id *Identity) {
	now, life := time.Now(), id.lifetime()
	left := id.Expires().Sub(now)
	k.due = now.Add(max(min(left, life)/2, life/10))
	if ahead := life - left; ahead.Abs() > time.Minute {
		k.cfg.Logger.Warn("this machine's clock differs from the server's; valid certificates may be refused", "ahead_by", ahead.Round(time.Second))
	}
}

// refresh makes one attempt to get a certificate. It prefers a renewal to a token that it has used
// before, because the token may have a limited number of uses.
func (k *Keeper) refresh(ctx context.Context) error {
	switch {
	case k.Identity() == nil && k.token == nil:
		return refusedError{fmt.Errorf("join: a join token is needed: %w", k.unusable)}
	case k.Identity() == nil:
		return k.trade(ctx)
	case k.newToken:
		err := k.trade(ctx)
		if err != nil && !isUnsaved(err) && k.untilDue() <= 0 {
			if second := k.Renew(ctx); second == nil || isUnsaved(second) {
				return second
			}
		}
		return err
	}
	err := k.Renew(ctx)
	if err == nil || isUnsaved(err) || k.token == nil || !isRefusal(err) && !k.Identity().expired() {
		return err
	}
	second := k.trade(ctx)
	if second == nil || isUnsaved(second) {
		return second
	}
	return errors.Join(err, second)
}

// backoff returns the wait after an attempt. Its limit leaves at least ten attempts between the time to
// renew and the expiry, and lets a readmission take effect soon.
func (k *Keeper) backoff(failures int) time.Duration {
	limit := 5 * time.Second
	if id := k.Identity(); id != nil {
		limit = min(max(id.lifetime()/20, time.Second), 30*time.Second)
	}
	wait := min(time.Second<<min(failures, 5), limit)
	return wait/2 + rand.N(wait/2)
}
