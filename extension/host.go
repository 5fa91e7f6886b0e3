package extension

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/internal/codeconfig"
	"github.com/musterhq/muster/internal/dependency"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/nodewatch"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// Plugin is the part of a plugin that runs in a data plane.
type Plugin struct {
	Name string
	// New reads a new or changed configuration, before any request needs it. It must not block.
	// If routes call the configuration, the result is a Step. If it is an io.Closer, the host closes
	// it a minute after it was replaced or removed.
	New func(id string, config []byte) (any, error)
	// Step, if set, is for a plugin without New, whose steps use the configurations of another. It returns the
	// step for the id that a route gives, nil if there is none.
	Step func(id string) Step
	// Authenticates puts the plugin's steps before all others, which may ask for the consumer.
	// Host.Add sets it for the plugins of which the catalog says so.
	Authenticates bool
	// Run, if set, works in the background until ctx ends.
	Run func(ctx context.Context)
	// Register, if set, adds gRPC services to the agent's socket.
	Register func(grpc.ServiceRegistrar)
	// Failing, if set, returns failing services that the plugin tracks without Host.ReportDependency. They must be few,
	// differ in their kinds or addresses, and have no credentials.
	Failing func() []*musterv1.FailingDependency
}

// Env is what plugins know of their data plane.
type Env struct {
	Group, NodeID string
	Logger        *slog.Logger
	Metrics       prometheus.Registerer
	// Control returns the connection to the server or relay that the data plane follows at the moment.
	Control func() (conn grpc.ClientConnInterface, release func(failed bool), err error)
	// Nodes follows service registries for muster's own data planes, and the host runs it. Without it, upstreams that
	// need a registry are refused.
	Nodes *nodewatch.Watcher
	// Logs, if set, are the logs of the process. The host reports their losses with those of its plugins.
	Logs *logqueue.Set
	// Memory is how many bytes the process may use, 0 if that is unknown. It bounds [LargeBodies].
	Memory int64
}

// grace is how long a configuration outlives its removal: Envoy learns of that after its agent, and
// requests are under way.
const grace = time.Minute

// Host holds the plugins of one data plane and their configurations. All methods but Add are safe
// for concurrent use.
type Host struct {
	Env
	plugins      []Plugin
	dependencies *dependency.Tracker
	largeBodies  *LargeBodies

	mu      sync.RWMutex
	configs map[configKey]*config
	retired []*config // oldest first
}

type configKey struct{ plugin, id string }

type config struct {
	key     configKey
	value   any
	retired time.Time // zero while it is current
}

// New returns a host without plugins.
func New(env Env) *Host {
	if env.Logger == nil {
		env.Logger = slog.New(slog.DiscardHandler)
	}
	if env.Metrics == nil {
		env.Metrics = prometheus.NewRegistry()
	}
	h := &Host{Env: env, configs: map[configKey]*config{}, dependencies: dependency.New(time.Now), largeBodies: newLargeBodies(env.Memory)}
	env.Metrics.MustRegister(h.dependencies)
	if env.Logs != nil {
		env.Metrics.MustRegister(env.Logs)
		h.dependencies.Include(env.Group, env.Logs.Failing)
	}
	return h
}

// ReportDependency records the outcome of a call to an external service, for the metrics and for
// `muster dp status`. err is nil after a success, which is cheap to report. kind is a constant, such
// as "redis". address is a URL or host:port; credentials, path and query are removed from it.
func (h *Host) ReportDependency(kind, address string, err error) {
	h.dependencies.Report(h.Group, kind, address, err)
}

// FailingDependencies returns the external services that are failing.
func (h *Host) FailingDependencies() []*musterv1.FailingDependency { return h.dependencies.Failing() }

// Add adds plugins, before any other use of the host. Steps run in the order of their plugins.
func (h *Host) Add(plugins ...Plugin) {
	for _, p := range plugins {
		p.Authenticates = p.Authenticates || catalog.PluginNamed(p.Name).Is(catalog.Authenticates)
		h.plugins = append(h.plugins, p)
		if p.Failing != nil {
			h.dependencies.Include(h.Group, p.Failing)
		}
	}
}

// Register adds the gRPC services of the plugins.
func (h *Host) Register(s grpc.ServiceRegistrar) {
	for _, p := range h.plugins {
		if p.Register != nil {
			p.Register(s)
		}
	}
}

// index returns the place of a plugin.
func (h *Host) index(plugin string) (int, error) {
	i := slices.IndexFunc(h.plugins, func(p Plugin) bool { return p.Name == plugin })
	if i < 0 {
		return 0, fmt.Errorf("this release has no plugin %q; upgrade it", plugin)
	}
	return i, nil
}

// Apply takes an encoded xDS Secret, nil for a removed one. It ignores those that are not for
// plugins. After an error the last configuration stays only if it decides nothing about requests, as
// that of a logger. Otherwise there is none, so that requests fail as they do without an agent.
func (h *Host) Apply(name string, secret []byte) error {
	if strings.HasPrefix(name, wire.CredentialNames) {
		h.applyCredentialName(name, secret != nil)
		return nil
	}
	name, ours := strings.CutPrefix(name, wire.ExtensionSecrets)
	name, credential := strings.CutPrefix(name, wire.CredentialSecrets)
	if !ours && !credential {
		return nil
	}
	plugin, id, _ := strings.Cut(name, "/")
	if secret == nil {
		h.replace(configKey{plugin, id}, nil)
		return nil
	}
	m := &tlsv3.Secret{}
	err := proto.Unmarshal(secret, m)
	if err == nil {
		err = h.Configure(plugin, id, []byte(m.GetGenericSecret().GetSecret().GetInlineString()))
	}
	if _, step := h.Recent(plugin, id).(Step); err != nil && (step || credential || plugin == codeconfig.Programs) {
		key := configKey{plugin, id}
		h.replace(key, &config{key: key})
	}
	return err
}

func (h *Host) applyCredentialName(secret string, exists bool) {
	name, _ := url.QueryUnescape(strings.TrimPrefix(secret, wire.CredentialNames)) // the compiler has escaped it
	key := configKey{wire.CredentialNames, name}
	if exists {
		h.replace(key, &config{key: key, value: true})
	} else {
		h.replace(key, nil)
	}
}

// IsCredentialName reports whether the group has named a header or query parameter as the place of a credential, or did so
// within the last minute. The name must be in lower case.
func (h *Host) IsCredentialName(name string) bool { return h.Recent(wire.CredentialNames, name) != nil }

// Configure adds or replaces a configuration, which is JSON.
func (h *Host) Configure(plugin, id string, text []byte) error {
	i, err := h.index(plugin)
	if err != nil {
		return err
	}
	if h.plugins[i].New == nil {
		return fmt.Errorf("%s takes no configuration in this release; upgrade it", plugin)
	}
	value, err := h.plugins[i].New(id, text)
	if err != nil {
		return fmt.Errorf("%s: %w", plugin, err)
	}
	key := configKey{plugin, id}
	h.replace(key, &config{key: key, value: value})
	return nil
}

func (h *Host) replace(key configKey, next *config) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if old := h.configs[key]; old != nil {
		h.retire(old)
	}
	if next != nil {
		h.configs[key] = next
	}
}

// retire needs the lock.
func (h *Host) retire(c *config) {
	if c.retired.IsZero() {
		c.retired = time.Now()
		h.retired = append(h.retired, c)
	}
}

// Get returns what Plugin.New made of a current configuration, nil if there is none.
func (h *Host) Get(plugin, id string) any { return h.find(configKey{plugin, id}, false) }

// Recent is like Get, but also finds a configuration for a minute after its removal.
func (h *Host) Recent(plugin, id string) any { return h.find(configKey{plugin, id}, true) }

func (h *Host) find(key configKey, retired bool) any {
	h.mu.RLock()
	defer h.mu.RUnlock()
	if c := h.configs[key]; c != nil && (retired || c.retired.IsZero()) {
		return c.value
	}
	return nil
}

// Run runs the plugins until ctx ends. Then it closes all configurations, and stops the plugins.
func (h *Host) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	background, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	for _, p := range h.plugins {
		if p.Run != nil {
			running.Go(func() { p.Run(background) })
		}
	}
	ticker := time.NewTicker(grace / 6)
	defer ticker.Stop()
	for {
		select {
		case now := <-ticker.C:
			h.forget(now.Add(-grace))
		case <-ctx.Done():
			h.mu.Lock()
			for _, c := range h.configs {
				h.retire(c)
			}
			h.mu.Unlock()
			h.forget(time.Now())
			return
		}
	}
}

// forget closes the configurations that were retired until a time.
func (h *Host) forget(until time.Time) {
	var gone []*config
	h.mu.Lock()
	for _, c := range h.retired {
		if c.retired.After(until) {
			break
		}
		if h.configs[c.key] == c {
			delete(h.configs, c.key)
		}
		gone = append(gone, c)
	}
	h.retired = slices.Delete(h.retired, 0, len(gone))
	h.mu.Unlock()
	for _, c := range gone {
		if closer, ok := c.value.(io.Closer); ok {
			if err := closer.Close(); err != nil {
				h.Logger.Warn("cannot close a plugin's configuration", "plugin", c.key.plugin, "id", c.key.id, "error", err)
			}
		}
	}
}
