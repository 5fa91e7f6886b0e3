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
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"

	"github.com/musterhq/muster/ingress/translate"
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
	// Namespace holds the Lease, the Service of the data planes and their workloads.
	Namespace, Service string
	// Workloads are deployment/NAME or daemonset/NAME.
	Workloads []string
}

// Controller is one replica.
type Controller struct {
	cfg     Config
	options translate.Options
	watcher *watcher
	cluster translate.Cluster // as of the watcher's last take
}

// New checks the configuration.
func New(cfg Config) (*Controller, error) {
	for _, w := range cfg.Workloads {
		if kind, name, _ := strings.Cut(w, "/"); name == "" || kind != "deployment" && kind != "daemonset" {
			return nil, fmt.Errorf("the workload %q is neither deployment/NAME nor daemonset/NAME", w)
		}
	}
	return &Controller{cfg: cfg, watcher: newWatcher(cfg.Kube, cfg.Logger), cluster: translate.Cluster{}, options: translate.Options{
		Controller: "github.com/musterhq/muster/" + cfg.Group,
		Service:    translate.Key{Kind: "Service", Namespace: cfg.Namespace, Name: cfg.Service},
		Plugins:    plugin.Set(),
	}}, nil
}

// Ready reports whether the replica could lead. It may be called concurrently.
func (c *Controller) Ready() bool { return c.watcher.complete() }

// Run works until ctx ends. It logs what fails, and tries again.
func (c *Controller) Run(ctx context.Context) {
	var informers sync.WaitGroup
	defer informers.Wait()
	for _, kind := range translate.Kinds() {
		informers.Go(func() { c.watcher.follow(ctx, kind) })
	}
	for !c.Ready() {
		if !sleep(ctx, 50*time.Millisecond) {
			return
		}
	}
	host, _ := os.Hostname() // for people only
	l := &lease{
		leases: c.cfg.Kube.Resource(schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"}).Namespace(c.cfg.Namespace),
		name:   "muster-ingress-" + strings.ReplaceAll(strings.ToLower(c.cfg.Group), "_", "-"),
		self:   host + "_" + rand.Text(), log: c.cfg.Logger,
	}
	l.run(ctx, c.lead)
}

// manager is the name under which the group is claimed. It differs between clusters, so that a
// controller that is started in the wrong one does not empty the group.
func (c *Controller) manager() string {
	system := cmp.Or(c.watcher.get(translate.Key{Kind: "Namespace", Name: "kube-system"}), &translate.Object{})
	return fmt.Sprintf("kubernetes/%.8s/%s", system.UID, c.cfg.Namespace)
}

func (c *Controller) lead(ctx context.Context) {
	g := &group{admin: musterv1.NewAdminServiceClient(c.cfg.Admin), id: c.cfg.Group, manager: c.manager(), log: c.cfg.Logger}
	r := newReporter(c)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { r.run(ctx) })
	tasks.Go(func() { c.roll(ctx) })
	tick := time.NewTicker(checkPeriod)
	defer tick.Stop()
	var plan *translate.Plan
	failures := changedErrors{log: c.cfg.Logger}
	var batchEnd time.Time
	for check := true; ctx.Err() == nil; {
		var keys, more []resource.Key
		// Most changes come alone, so the window is used to translate the first.
		plan, keys = c.replan(plan)
		sleep(ctx, time.Until(batchEnd))
		plan, more = c.replan(plan)
		keys = append(keys, more...)
		err := g.sync(ctx, plan, keys, check)
		failures.note(ctx, "cannot write the group", err)
		r.publish(outcome{g.written, plan, err})
		if err != nil {
			sleep(ctx, checkPeriod/2)
			continue
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
			check = true
		case <-c.watcher.changed:
			check, batchEnd = false, time.Now().Add(batchWindow)
		}
	}
}

// replan takes the changes of the cluster. It returns a new plan or, if only endpoints changed, the
// same one and the items that may differ now.
func (c *Controller) replan(plan *translate.Plan) (*translate.Plan, []resource.Key) {
	services, stale := map[translate.Key]bool{}, plan == nil
	for _, change := range c.watcher.take() {
		if change.before != nil {
			c.cluster.Remove(change.before)
		}
		if change.after != nil {
			c.cluster.Add(change.after)
		}
		switch o := cmp.Or(change.after, change.before); {
		case stale, change.before != nil && change.after != nil && change.before.SameIntent(change.after):
		case o.Kind == "EndpointSlice":
			services[translate.ServiceOf(o)], services[translate.ServiceOf(cmp.Or(change.before, o))] = true, true
		case plan.Reads(o.Key()):
			stale = true
		}
	}
	if stale {
		return translate.Translate(c.cluster, c.options, plan), nil
	}
	var keys []resource.Key
	for service := range services {
		keys = append(keys, plan.Refresh(c.cluster, service)...)
	}
	return plan, keys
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

// sleep reports whether the time passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	return ctx.Err() == nil
}

func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
