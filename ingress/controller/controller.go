package controller

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

const (
	// batchWindow is how long a change waits for those that belong to it.
	batchWindow = 20 * time.Millisecond
	// checkPeriod is how often the controller looks at the group and its data planes.
	checkPeriod = 2 * time.Second
	// retryPeriod is how often it offers the server again what that refused: a certificate may
	// have become valid.
	retryPeriod = 30 * time.Second
	// quotaPeriod is how often it offers the changes that did not fit: the quota may have been raised.
	quotaPeriod = 5 * time.Second
	// callTimeout bounds a call of the API server.
	callTimeout = 30 * time.Second
	// fieldManager is the controller's name in writes to Kubernetes.
	fieldManager = "muster-ingress"
)

type object = map[string]any

// Config is that of a Controller.
type Config struct {
	Kube   dynamic.Interface
	Admin  grpc.ClientConnInterface
	Logger *slog.Logger
	Group  string
	// Logs, if not nil, are the logs of the process, whose losses are among the metrics.
	Logs *logqueue.Set
	// Discovery, if not nil, asks the API server which kinds it has. Without it the controller must be allowed
	// to list all kinds that it knows, also those that the cluster lacks.
	Discovery rest.Interface
	// Installation tells apart the controllers of groups with one id; see [translate.Options]. It may be empty.
	Installation string
	// Namespace holds the Lease, the Service of the data planes and their workloads.
	Namespace, Service string
	// Workloads are deployment/NAME or daemonset/NAME.
	Workloads []string
	// DefaultCertificate is NAMESPACE/NAME of the Secret for hosts without a certificate, if any.
	DefaultCertificate string
	// TrustedProxies and ProxyProtocol, if not nil, replace those of the group's settings. Trusted
	// proxies without addresses remove them.
	TrustedProxies *musterv1.TrustedProxies
	ProxyProtocol  *bool
	// KeepEscapedSlashes, if not nil, replaces that setting.
	KeepEscapedSlashes *bool
}

// Controller is one replica.
type Controller struct {
	cfg     Config
	options translate.Options
	watcher *watcher
	cluster translate.Cluster // as of the watcher's last take
	health  health
	metrics *metrics
}

// New checks the configuration.
func New(cfg Config) (*Controller, error) {
	for _, w := range cfg.Workloads {
		if kind, name, _ := strings.Cut(w, "/"); name == "" || kind != "deployment" && kind != "daemonset" {
			return nil, fmt.Errorf("the workload %q is neither deployment/NAME nor daemonset/NAME", w)
		}
	}
	if name := cfg.Installation; name != "" && len(validation.IsDNS1123Subdomain(name))+len(content.IsLabelValue(name)) > 0 {
		return nil, fmt.Errorf("the installation %q is not a DNS name in lower case of at most 63 characters", name)
	}
	if problems, _ := resource.Validate(cfg.settings(nil)).Warnings(); len(problems) > 0 {
		return nil, fmt.Errorf("%s: %s", problems[0].Path, problems[0].Message)
	}
	fallback, err := selfSigned()
	if err != nil {
		return nil, fmt.Errorf("make a self-signed certificate: %w", err)
	}
	c := &Controller{cfg: cfg, watcher: newWatcher(cfg), cluster: translate.Cluster{}, options: translate.Options{
		Controller: translate.ControllerPrefix + cfg.Group, Installation: cfg.Installation,
		Service: translate.Key{Kind: "Service", Namespace: cfg.Namespace, Name: cfg.Service},
		Plugins: plugin.Set(), FallbackCertificate: fallback,
	}}
	if cfg.DefaultCertificate != "" {
		namespace, name, _ := strings.Cut(cfg.DefaultCertificate, "/")
		if namespace == "" || name == "" || strings.Contains(name, "/") {
			return nil, fmt.Errorf("the default certificate %q is not NAMESPACE/NAME of a Secret", cfg.DefaultCertificate)
		}
		c.options.DefaultCertificate = translate.Key{Kind: "Secret", Namespace: namespace, Name: name}
	}
	c.metrics = newMetrics(c.Ready)
	if cfg.Logs != nil {
		c.metrics.registry.MustRegister(cfg.Logs)
	}
	return c, nil
}

// Run works until ctx ends. It logs what fails, and tries again.
func (c *Controller) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for _, kind := range translate.Kinds() {
		tasks.Go(func() { c.watcher.follow(ctx, kind) })
	}
	for !c.watcher.complete() {
		if !sleep.For(ctx, 50*time.Millisecond) {
			return
		}
	}
	tasks.Go(func() { c.probe(ctx) })
	election := c.newLease()
	election.run(ctx, func(ctx context.Context) { c.lead(ctx, election) })
}

func (c *Controller) newLease() *lease {
	host, _ := os.Hostname() // for people only
	return &lease{
		leases: c.leases().Namespace(c.cfg.Namespace),
		name:   "muster-ingress-" + strings.ReplaceAll(strings.ToLower(c.cfg.Group), "_", "-"),
		self:   host + "_" + rand.Text(), installation: c.cfg.Installation, service: c.cfg.Service, log: c.cfg.Logger,
	}
}

func (c *Controller) leases() dynamic.NamespaceableResourceInterface {
	return c.cfg.Kube.Resource(schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"})
}

// manager is the name under which the group is claimed. It differs between clusters, so that a
// controller that is started in the wrong one does not empty the group.
func (c *Controller) manager() string {
	system := cmp.Or(c.watcher.get(translate.Key{Kind: "Namespace", Name: "kube-system"}), &translate.Object{})
	return fmt.Sprintf("kubernetes/%.8s/%s", system.UID, c.cfg.Namespace)
}

// changedErrors logs the error of a repeated step unless it is the same as before.
type changedErrors struct {
	log  *slog.Logger
	last string
}

func (e *changedErrors) note(ctx context.Context, message string, err error) {
	if err != nil && err.Error() != e.last && ctx.Err() == nil {
		e.log.Warn(message, "error", err)
	}
	e.last = fmt.Sprint(err)
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
