package relay

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/extension/limits/lease"
	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/internal/ttlguard"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/ops"
	"github.com/musterhq/muster/server/xds"
	"github.com/musterhq/muster/server/xdsport"
)

// reloadInterval is how often the relay checks the files of certificates for changes.
const reloadInterval = 10 * time.Second

// Relay is one relay. Make it with [New] and run it with [Relay.Run].
type Relay struct {
	cfg     Config
	metrics *metrics
	fleet   *fleet.Registry
	groups  *subscriptions
	control *control
	leases  *lease.Service
	traffic *traffic.Collector
	xds     *xdsport.Port
	certs   *auth.TLS // nil for plaintext
	ln      net.Listener
	opsLn   net.Listener // nil without an ops port
	opsOpen bool         // to other machines, over TLS
	unlock  func()       // gives the data directory back
}

// New opens the listeners. The relay follows and serves nothing before Run. The caller must call Run or
// Close.
func New(cfg Config) (*Relay, error) { return open(cfg, os.MkdirAll) }

// open is New with the function that creates the data directory.
func open(cfg Config, mkdirAll func(string, os.FileMode) error) (_ *Relay, err error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if err := mkdirAll(cfg.DataDir, 0o700); atomicfile.IsDiskFault(err) {
		cfg.Logger.Error("cannot create the data directory; serving from memory until the disk can be written", "error", err)
	} else if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	unlock, err := dataplane.LockDir(cfg.DataDir)
	if errors.Is(err, dataplane.ErrCacheInUse) { // other errors: a read-only directory can still be read
		return nil, fmt.Errorf("data directory: %w", err)
	}
	d := cfg.disk()
	release := func() { _ = d.Files().Do(func() error { unlock(); return nil }) } // if the disk hangs, the end of the process does it
	r := &Relay{cfg: cfg, unlock: release, metrics: newMetrics(), fleet: fleet.New(fleet.Config{Server: cfg.ID, Now: time.Now})}
	defer func() {
		if err != nil {
			_ = r.Close()
		}
	}()
	upstream, err := dataplane.NewUpstream(dataplane.UpstreamConfig{
		Servers: cfg.Upstream, CurrentServers: cfg.CurrentUpstream, RenewTLS: cfg.UpstreamTLS, Insecure: cfg.UpstreamInsecure,
		Compress: !cfg.NoCompression, DialOptions: cfg.DialOptions, Keepalive: cfg.Upstreaming.Keepalive, Logger: cfg.Logger,
	})
	if err != nil {
		return nil, err
	}
	if err := r.listen(); err != nil {
		return nil, err
	}
	r.metrics.registry.MustRegister(ops.Build(cfg.Version), ops.DataPlanes(r.fleet), r.certificates())
	var observer xds.Observer = r.fleet
	var secrets *secretWatch
	if cfg.OnSecret != nil {
		secrets = newSecretWatch(&r.cfg, r.fleet)
		observer = secrets
	}
	r.groups = newSubscriptions(&subscriber{
		cfg: &r.cfg, upstream: upstream, hub: xds.NewHub(), grpcHub: xds.NewHub(), fleet: r.fleet, metrics: r.metrics, secrets: secrets, disk: d,
	})
	r.control = &control{
		cfg: &r.cfg, upstream: upstream, groups: r.groups, log: cfg.Logger, instance: rand.Uint64(), revokedFile: d.Files(),
		reports: reporter{id: cfg.ID, agent: cfg.Agent, version: cfg.Version, fleet: r.fleet, groups: r.groups, tls: cfg.UpstreamTLS, goodbye: newGoodbye(), failing: cfg.FailingDependencies, health: cfg.UpstreamHealth},
	}
	if addr, ok := r.ln.Addr().(*net.TCPAddr); ok && !cfg.Agent {
		r.control.reports.loopback = addr.IP.IsLoopback()
	}
	r.metrics.registry.MustRegister(upstreamAttended(r.control), behindUpstream(r.control), behindOnDisk(r))
	r.leases = lease.NewService(r.leaseUpstream, func() bool { return false }, cfg.Logger)
	r.traffic = traffic.NewCollector(r.trafficUpstream, cfg.Logger)
	r.xds = xdsport.New(xdsport.Config{
		Listener: r.ln, TLS: r.certs, TrustDomain: cfg.TrustDomain, Leases: r.leases, Traffic: r.traffic.Add, WatchedTraffic: r.watchedUpstream,
		Groups: r.groups, Fleet: r.fleet, Observer: observer, Route: r.control.offeredRoute, Serves: func() error { return nil }, Ready: r.Ready,
		Join: r.control.joinService(), Cluster: cfg.cluster(), Revoked: r.control.revoked.Load, CheckRevoked: r.control.checkRevoked,
		Agent: cfg.Agent, Limits: cfg.Limits, Timing: cfg.Timing, Metrics: r.metrics.registry, Logger: cfg.Logger,
	})
	r.control.watchTraffic = r.xds.WatchTraffic
	r.groups.reconnect = func(group string) {
		r.xds.XDS().DisconnectGroup(group, "the group was deleted, and another group now has its name")
	}
	r.groups.dismissRelays = func(group string) { r.xds.XDS().DisconnectRelays(group, "the group was deleted") }
	return r, nil
}

func (r *Relay) listen() (err error) {
	if path, ok := strings.CutPrefix(r.cfg.Addr, "unix:"); ok && r.cfg.Agent && !r.cfg.TLS.Enabled() {
		r.ln, err = listenUnix(path)
	} else if r.cfg.servesKeptCertificate() {
		r.ln, r.certs, err = r.listenKept()
	} else {
		r.ln, r.certs, err = auth.Listen(r.cfg.Addr, r.cfg.TLS, r.cfg.Logger)
		if err == nil && r.certs == nil && r.cfg.Agent {
			if err := ttlguard.Guard(r.ln); err != nil {
				r.cfg.Logger.Warn("routes can read the group's secrets from the xDS port; use --xds-addr unix:PATH, or 127.0.0.1 on Linux", "error", err)
			}
		}
	}
	if err != nil {
		return fmt.Errorf("xDS port: %w", err)
	}
	if r.cfg.OpsAddr == "" {
		return nil
	}
	if r.opsLn, err = net.Listen("tcp", r.cfg.OpsAddr); err != nil {
		return fmt.Errorf("ops port: %w", err)
	}
	// On loopback it serves the machine's own probes and scraper, in plaintext.
	err = auth.CheckListen(r.opsLn.Addr(), false)
	if err != nil && r.certs != nil {
		r.opsLn, r.opsOpen, err = tls.NewListener(r.opsLn, r.certs.Open("h2", "http/1.1")), true, nil
	}
	if err == nil && r.opsOpen && r.cfg.Profiles {
		err = errors.New("profiles are served on loopback only")
	}
	if err != nil {
		return fmt.Errorf("ops port: %w", err)
	}
	return nil
}

// Close releases what New opened, for a relay that is never run.
func (r *Relay) Close() error {
	var errs []error
	for _, ln := range []net.Listener{r.ln, r.opsLn} {
		if ln != nil {
			errs = append(errs, ln.Close())
		}
	}
	r.unlock()
	return errors.Join(errs...)
}

// Addr is the address of the xDS port.
func (r *Relay) Addr() net.Addr { return r.ln.Addr() }

// OpsAddr is the address of the ops port, nil when there is none.
func (r *Relay) OpsAddr() net.Addr {
	if r.opsLn == nil {
		return nil
	}
	return r.opsLn.Addr()
}

// Ready returns nil when the relay serves every group that it follows and, unless it is an agent, does not
// stay behind its upstream and has a valid certificate.
func (r *Relay) Ready() error {
	if err := r.groups.ready(); err != nil || r.cfg.Agent {
		return err
	}
	return errors.Join(r.checkCertificate(), r.control.behind())
}

// Run follows the upstream and serves until ctx ends or a part fails. It returns when everything that it
// started has ended: nil after ctx, else the first failure.
func (r *Relay) Run(ctx context.Context) error {
	// The parts do not end with ctx: first the data planes must have time to connect elsewhere.
	defer r.unlock()
	parts, inside := errgroup.WithContext(context.WithoutCancel(ctx))
	following, stop := context.WithCancel(inside)
	defer stop()
	r.groups.run = func(part func(context.Context) error) {
		parts.Go(func() error { return part(following) })
	}
	r.control.restoreRevoked()
	r.groups.restore()
	parts.Go(func() error { return r.control.run(following) })
	parts.Go(func() error { return r.groups.fallBack(following) })
	parts.Go(func() error { return r.repairDisk(following) })
	parts.Go(func() error { return r.releaseGroups(following) })
	parts.Go(func() error { return r.groups.cleanStore(following) })
	parts.Go(func() error { return r.leases.Run(following) })
	parts.Go(func() error { return r.traffic.Run(following) })
	parts.Go(func() error { return r.rebalance(following) })
	parts.Go(func() error { return r.rebalanceBehind(following) })
	if r.certs != nil {
		parts.Go(func() error { return r.reloadCertificates(following) })
	}
	opsPort := r.openPorts(parts)
	r.cfg.Logger.Info("relay started", "relay", r.cfg.ID, "xds", r.ln.Addr().String(), "upstream", r.cfg.Upstream)
	select {
	case <-ctx.Done():
	case <-inside.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), r.cfg.ShutdownGrace)
	defer cancel()
	r.xds.Stop(grace, r.groups.dataPlanes())
	if opsPort != nil {
		_ = opsPort.Close()
	}
	if errors.Is(context.Cause(ctx), context.Canceled) { // not after a failure
		r.control.sayGoodbye()
	}
	stop()
	return parts.Wait()
}
