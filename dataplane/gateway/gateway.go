package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/musterhq/muster/dataplane"
	"github.com/musterhq/muster/extension"
	"github.com/musterhq/muster/extension/builtin"
	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/expiry"
	"github.com/musterhq/muster/internal/expiry/expirymetrics"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/node"
	"github.com/musterhq/muster/internal/nodewatch"
	"github.com/musterhq/muster/internal/openfiles"
	"github.com/musterhq/muster/internal/traffic"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// Config configures a Gateway. Servers, Group, NodeID and one of TLS and Insecure
// are required, as by dataplane.Config.
type Config struct {
	// HTTPAddr and HTTPSAddr are the addresses of the listeners `http` and `https`,
	// whatever the listener resource says. A listener without an address is not bound.
	HTTPAddr, HTTPSAddr string
	// StatusAddr serves /status (also as /livez and /healthz), /status/ready (also as /readyz) and /metrics; empty serves none.
	StatusAddr string
	// RequireRevision fails readiness until the gateway has served a revision above 0, which a group has
	// from its first commit.
	RequireRevision bool
	// AccessLog takes the access log, unless the group's settings switch it off: a line of JSON
	// for each request. Writes may come up to 100 ms later, in the background. Lines that it
	// does not take in time are dropped and counted. nil for no log.
	AccessLog io.Writer
	// LogDir is the directory for the files of the plugin file-logger, which has to be there.
	// Without one they go to AccessLog.
	LogDir string
	// Logs, if set, has the other logs of the process. The gateway adds its own, and reports the losses of all.
	Logs *logqueue.Set
	// Failing has the dependencies that the settings of the process make unusable. The gateway reports them with its own.
	Failing []*musterv1.FailingDependency
	// RegistriesFile names the service registries that upstreams can follow, under the key `discovery` as in
	// APISIX's config.yaml. Without it they have only DNS.
	RegistriesFile string
	// DrainTimeout is how long requests in flight may go on after Run's context has ended
	// or their listener was removed. Default: 10 s.
	DrainTimeout time.Duration
	// HandoverDrainTimeout replaces DrainTimeout if Run's context ends with ErrReplaced. Default: DrainTimeout.
	HandoverDrainTimeout time.Duration
	// ShutdownDelay is how long the gateway keeps accepting connections after Run's context has
	// ended, while /status/ready fails. DrainTimeout begins after it.
	ShutdownDelay time.Duration
	// MetricsIdleTime is how long a series of request metrics is kept without a request, if its consumer is
	// not one of the group. Other series end with their route, consumer or node. Default: 1 h.
	MetricsIdleTime time.Duration
	// MetricsMaxSeries bounds the counters of request metrics, and their histograms. Default: 50,000.
	MetricsMaxSeries int
	// MaxConnections is how many client connections may be open, on all listeners together. 0 is no limit.
	MaxConnections int
	// MaxHeapMB is the memory of the whole process, in megabytes, near which the gateway refuses requests
	// and connections. 0 is no limit. The caller should set Go's memory limit to MemoryLimit.
	MaxHeapMB int
	// Listen opens the sockets of all listeners and of StatusAddr. Default: net.Listen.
	Listen func(network, address string) (net.Listener, error)

	// The fields of dataplane.Config of the same name.
	Servers        []string
	CurrentServers func() []string
	DialOptions    []grpc.DialOption
	Order          dataplane.Order
	Upstream       *dataplane.Upstream
	Group          string
	NodeID         string
	Metadata       map[string]any
	TLS            *tls.Config
	RenewTLS       func() (*tls.Config, error)
	Disk           *disk.Disk
	Insecure       bool
	CacheDir       string
	CacheKey       []byte
	Paused         func() bool
	Successor      bool
	// FallbackStore is read when no server answers; WriteFallbackStore makes this a backup
	// gateway, which writes there.
	FallbackStore      *dataplane.FallbackStore
	WriteFallbackStore bool
	Hooks              dataplane.Hooks
	Timing             dataplane.Timing
	Logger             *slog.Logger
	// Version is the version that the gateway reports to the control plane.
	Version string
}

// MemoryLimit returns the soft limit for debug.SetMemoryLimit that suits MaxHeapMB, in bytes.
func (c Config) MemoryLimit() int64 { return int64(c.MaxHeapMB) << 20 * 9 / 10 }

// Gateway is an HTTP gateway. Its methods are safe for concurrent use.
type Gateway struct {
	// Read-only after New.
	cfg           Config
	client        *dataplane.Client
	log           *slog.Logger
	filterTypes   []filterType
	checker       *checker
	now           func() time.Time
	resolver      names.Resolver // of upstreams
	dnsRefresh    time.Duration
	finishTimeout time.Duration
	deadPeerLimit time.Duration
	localAddress  string
	admission     *admission
	stats         stats
	buffers       buffers
	corkBuffers   sync.Pool
	compressors   compressors
	requestLogs   requestLogs
	metrics       *metrics
	writers       writers
	plugins       *extension.Host
	refreshes     *sharedRefreshes // of logins
	traffic       *traffic.Collector
	meter         *traffic.Meter

	ctx    context.Context // ends clusters, names and checks
	cancel context.CancelFunc
	table  atomic.Pointer[table]
	tasks  sync.WaitGroup // listeners that drain

	handover    context.Context // ends the drain after a handover early
	endHandover context.CancelFunc

	stopping atomic.Bool // Run's context has ended
	replaced atomic.Bool // another process has taken over the sockets
	written  atomic.Bool // readiness has seen a revision above 0

	health atomic.Pointer[musterv1.UpstreamHealth] // the last result of upstreamHealth

	// Used from Apply only.
	assignments map[string]*assignment // by name; those of EDS

	mu        sync.Mutex
	listeners map[string]*listenerServer // guarded by mu
	streams   map[string]*streamServer   // guarded by mu
	status    net.Addr                   // guarded by mu
}

var _ dataplane.Handler = (*Gateway)(nil)

// New returns a gateway. Nothing is bound before Run.
func New(cfg Config) (*Gateway, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.Default()
	}
	if cfg.DrainTimeout <= 0 {
		cfg.DrainTimeout = 10 * time.Second
	}
	if cfg.HandoverDrainTimeout <= 0 {
		cfg.HandoverDrainTimeout = cfg.DrainTimeout
	}
	if cfg.Listen == nil {
		cfg.Listen = net.Listen
	}
	if cfg.Logs == nil {
		cfg.Logs = new(logqueue.Set)
		cfg.Logs.LogTo(cfg.Logger)
	}
	cfg.Disk = cmp.Or(cfg.Disk, disk.New(cfg.CacheDir))
	g := &Gateway{
		cfg: cfg, log: cfg.Logger, filterTypes: filterTypes(), now: time.Now,
		dnsRefresh: dnsRefresh, finishTimeout: finishTimeout, deadPeerLimit: deadPeerLimit, localAddress: localAddress(),
		admission: newAdmission(cfg, int64(openfiles.Limit())), assignments: map[string]*assignment{}, listeners: map[string]*listenerServer{}, streams: map[string]*streamServer{},
	}
	g.metrics = newMetrics(cmp.Or(cfg.MetricsIdleTime, node.MetricsIdleTime), cmp.Or(cfg.MetricsMaxSeries, node.MetricsMaxSeries), g.log)
	g.refreshes = newSharedRefreshes()
	g.checker = newChecker(g.filterTypes)
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.handover, g.endHandover = context.WithCancel(g.ctx)
	g.table.Store(emptyTable())
	watch := nodewatch.Config{RegistriesFile: cfg.RegistriesFile, Disk: cfg.Disk, Logger: g.log}
	if cfg.CacheDir != "" {
		watch.File = dataplane.NodeFile{Dir: cfg.CacheDir, Group: cfg.Group, Key: cfg.CacheKey}
	}
	nodes, err := nodewatch.New(watch)
	if err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	client, err := dataplane.New(dataplane.Config{
		Servers: cfg.Servers, CurrentServers: cfg.CurrentServers, Order: cfg.Order, Upstream: cfg.Upstream, DialOptions: cfg.DialOptions,
		Group: cfg.Group, NodeID: cfg.NodeID, Metadata: cfg.Metadata,
		UserAgentName: wire.GatewayAgent, UserAgentVersion: cfg.Version, CatchAllParts: true,
		TLS: cfg.TLS, RenewTLS: cfg.RenewTLS, Insecure: cfg.Insecure, CacheDir: cfg.CacheDir, CacheKey: cfg.CacheKey, Disk: cfg.Disk,
		FallbackStore: cfg.FallbackStore, WriteFallbackStore: cfg.WriteFallbackStore,
		Paused: cfg.Paused, Successor: cfg.Successor, Hooks: cfg.Hooks, Timing: cfg.Timing, Logger: cfg.Logger, Handler: g,
		FailingDependencies: func() []*musterv1.FailingDependency {
			return slices.Concat(g.admission.failing(), g.plugins.FailingDependencies(), cfg.Failing)
		},
		UpstreamHealth: g.upstreamHealth,
		TrafficWatched: g.renewWatch,
		OnSuspend:      nodes.Suspend,
	})
	if err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g.client, g.traffic, g.meter = client, traffic.NewCollector(g.reportTraffic, g.log), traffic.NewMeter(g.reportWatched, g.log)
	g.metrics.registry.MustRegister(expirymetrics.Ports(map[string]func() *x509.Certificate{
		"upstream": func() *x509.Certificate { return cmp.Or(expiry.Current(cfg.RenewTLS), expiry.Leaf(cfg.TLS)) },
	}))
	g.metrics.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_gateway_disk_behind", Help: "1 while the disk hangs, or lacks the configuration or the certificate in use.",
	}, func() float64 { return float64(len(cfg.Disk.Failing())) }))
	g.metrics.registry.MustRegister(prometheus.CollectorFunc(g.collectStats))
	g.plugins = builtin.New(extension.Env{
		Group: cfg.Group, NodeID: cfg.NodeID, Logger: g.log, Metrics: g.metrics.registry, Control: client.Conn, Nodes: nodes, Logs: cfg.Logs,
		Memory: int64(cfg.MaxHeapMB) << 20,
	})
	if g.requestLogs, err = newRequestLogs(cfg); err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	return g, nil
}

// ErrReplaced, as the cause of the end of Run's context, says that another process accepts connections on the
// same sockets. The gateway then closes them without the shutdown delay, and stays ready. Suspend its Client first.
var ErrReplaced = fmt.Errorf("gateway: another process has taken over: %w", context.Canceled)

// replacedLinger is how long a replaced gateway keeps its stream, so that the servers learn of the other
// process's first, and its connections on StatusAddr.
const replacedLinger = 2 * time.Second

// Run serves until the shutdown delay after ctx has passed, and then finishes the requests in flight,
// for at most the drain timeout. It returns after everything that it started. It can be called once.
func (g *Gateway) Run(ctx context.Context) error {
	// Go collects garbage whenever the heap has doubled: with a small configuration, every few
	// hundred requests. These bytes count as heap and are never touched.
	defer runtime.KeepAlive(make([]byte, min(16<<20, cmp.Or(g.admission.share(leastShare), 16<<20))))
	var plugins sync.WaitGroup
	plugins.Go(func() { g.plugins.Run(g.ctx) }) // until the last request has ended
	defer plugins.Wait()
	// The client's context gets the cause of ctx, but only after the delay.
	serving, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	group, serving := errgroup.WithContext(serving)
	group.Go(func() error { return g.traffic.Run(g.ctx) })
	group.Go(func() error { g.meter.Run(g.ctx, nil); return nil })
	group.Go(func() error { g.admission.run(g.ctx, g.closeIdleUpstreams); return nil })
	group.Go(func() error { g.sweepMetrics(g.ctx); return nil })
	status, stopStatus := context.WithCancel(g.ctx) // until the last request has ended
	defer stopStatus()
	var statusSocket net.Listener
	if g.cfg.StatusAddr != "" {
		// Before the client runs, or a cached listener could take the port.
		var err error
		if statusSocket, err = g.cfg.Listen("tcp", g.cfg.StatusAddr); err != nil {
			g.close()
			_ = group.Wait() // only cancellations
			return err
		}
		group.Go(func() error { return g.serveStatus(status, statusSocket) })
	}
	group.Go(func() error {
		defer g.close()
		return g.client.Run(serving)
	})
	select {
	case <-ctx.Done():
		delay := g.cfg.ShutdownDelay
		g.replaced.Store(errors.Is(context.Cause(ctx), ErrReplaced))
		g.stopping.Store(true)
		if g.replaced.Load() {
			delay = replacedLinger
			defer time.AfterFunc(delay, stopStatus).Stop()
			if statusSocket != nil {
				_ = statusSocket.Close()
			}
			g.drainListeners()
		}
		select {
		case <-time.After(delay): // vet:allow an unreferenced timer is garbage collected
		case <-serving.Done():
		}
		stop(context.Cause(ctx))
	case <-serving.Done():
	}
	err := group.Wait()
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// ShortenDrain ends the drain after a handover at most DrainTimeout from now. Call it when the process is told to
// stop: a supervisor waits only as long as for an ordinary shutdown.
func (g *Gateway) ShortenDrain() { time.AfterFunc(g.cfg.DrainTimeout, g.endHandover) }

// drainContext returns a context that ends when the connections of a listener that closes now are to be cut.
func (g *Gateway) drainContext() (context.Context, context.CancelFunc) {
	if g.replaced.Load() {
		return context.WithTimeout(g.handover, g.cfg.HandoverDrainTimeout)
	}
	return context.WithTimeout(context.Background(), g.cfg.DrainTimeout)
}

// drainListeners closes the sockets of all listeners, whose connections end in the background.
func (g *Gateway) drainListeners() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for name, l := range g.listeners {
		g.drain(l)
		delete(g.listeners, name)
	}
	for name, s := range g.streams {
		s.drain()
		delete(g.streams, name)
	}
}

// close ends the listeners first, then the clusters.
func (g *Gateway) close() {
	g.drainListeners()
	g.tasks.Wait()
	g.requestLogs.flush()
	g.writers.close()
	last := g.table.Swap(emptyTable())
	for it := last.clusters.Root().Iterator(); ; {
		_, c, ok := it.Next()
		if !ok {
			break
		}
		c.close()
	}
	g.cancel()
	g.resolver.Close()
}

// Client returns the gateway's subscription: its state and status.
func (g *Gateway) Client() *dataplane.Client { return g.client }

// Addr returns the address of the listener `http`, `https` or `status`, nil while it is
// not bound.
func (g *Gateway) Addr(listener string) net.Addr {
	g.mu.Lock()
	defer g.mu.Unlock()
	if listener == "status" {
		return g.status
	}
	if l, ok := g.listeners[listener]; ok {
		return l.socket.Addr()
	}
	return nil
}
