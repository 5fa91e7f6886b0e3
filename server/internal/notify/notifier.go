package notify

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/internal/names"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/discovery"
	"github.com/musterhq/muster/server/internal/grouplist"
)

const (
	// interval is the time between two looks at the groups, and the least between two requests for one. Slack accepts
	// one message a second.
	interval = time.Second
	// maxQueue bounds the events of a group. Groups with waiting events share maxQueued evenly.
	maxQueue, maxQueued = 100, 10_000
	// maxRequests bounds the open requests. Webhooks that are failing have maxRetries of their own, so that they
	// take none from the others.
	maxRequests, maxRetries = 1024, 128
	// storeTimeout bounds a call of the store.
	storeTimeout = 5 * time.Second
)

// Store is the replicated store.
type Store interface {
	State() *state.State
	ReadIndex(context.Context) error
	Apply(context.Context, *musterv1.Command) (state.Result, error)
}

// Config configures a Notifier. All fields are required, and the functions must not block.
type Config struct {
	Hosts discovery.Hosts
	Store Store
	// Leads reports whether this server is the leader, and ready.
	Leads func() bool
	// Progress returns the judge's last observation of a group's rollout.
	Progress func(group string) *musterv1.RolloutProgress
	// Refusals returns what a group's data planes refuse now, in a new slice.
	Refusals func(group string) []*musterv1.RefusalCount
	// AcmeNames returns the state of a group's claimed names.
	AcmeNames func(*state.Group) []*musterv1.AcmeName
	// Report gets the outcome of each request, and nil when a group's webhook is no longer called.
	Report func(group string, err error)
	// ClockLead returns how far the clock may be ahead of the true time, which delays the expiry of events. It may be nil.
	ClockLead func() time.Duration
	Logger    *slog.Logger
}

// Notifier sends the events of all groups while this server leads. It is a prometheus.Collector.
type Notifier struct {
	prometheus.Collector
	cfg               Config
	events            *prometheus.CounterVec
	transport         http.RoundTripper
	requests, retries chan struct{}

	mu      sync.Mutex
	senders map[string]*webhookSender // by group; replaced, never modified
}

// New returns a Notifier, which does nothing before Run.
func New(cfg Config) *Notifier {
	events := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "muster_notifications_total", Help: "Events that this leader delivered to the group's webhook, or dropped.",
	}, []string{"group", "result"})
	return &Notifier{
		Collector: events, cfg: cfg, events: events, requests: make(chan struct{}, maxRequests), retries: make(chan struct{}, maxRetries),
		transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
			// A dial outlives its request.
			DialContext: new(names.Resolver).Dialer(net.Dialer{Timeout: requestTimeout}), TLSHandshakeTimeout: requestTimeout,
		},
	}
}

// Run sends events until ctx ends, and then returns nil.
func (n *Notifier) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	caughtUp, limit := false, maxQueue
	withWebhook := grouplist.Filter{Keep: func(g *state.Group) bool { return g.Meta().GetNotifications() != nil }}
	for sleep.For(ctx, interval) {
		// A new leader must have applied the last cursors of the previous one.
		caughtUp = n.cfg.Leads() && (caughtUp || n.catchUp(ctx))
		next, backlogged := map[string]*webhookSender{}, 0
		for _, g := range withWebhook.Of(n.cfg.Store.State()) {
			if !caughtUp {
				continue
			}
			c := n.senderOf(g.ID())
			if !c.serves(g) {
				c = n.start(ctx, g, &running)
			}
			n.observeNames(c, g)
			next[g.ID()] = c
			if n.observe(c, g, limit) {
				backlogged++
			}
		}
		limit = min(maxQueue, 1+maxQueued/(backlogged+1))
		n.replace(next)
	}
	return nil
}

func (n *Notifier) catchUp(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return n.cfg.Store.ReadIndex(ctx) == nil
}

func (n *Notifier) senderOf(group string) *webhookSender {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.senders[group]
}

// replace stops the senders that are not among the next ones.
func (n *Notifier) replace(next map[string]*webhookSender) {
	n.mu.Lock()
	previous := n.senders
	n.senders = next
	n.mu.Unlock()
	for group, c := range previous {
		if next[group] != c {
			c.stop()
			n.cfg.Report(group, nil)
		}
		if next[group] == nil {
			n.events.DeletePartialMatch(prometheus.Labels{"group": group})
		}
	}
}

// serves reports whether g has a webhook and is the sender's group, neither restored nor created again.
func (c *webhookSender) serves(g *state.Group) bool {
	return c != nil && g.Meta().GetNotifications() != nil && g.ID() == c.group.GetId() && g.Epoch() == c.group.GetEpoch() &&
		g.Meta().GetCreatedAt().AsTime().Equal(c.group.GetCreatedAt().AsTime())
}

func (n *Notifier) start(ctx context.Context, g *state.Group, running *sync.WaitGroup) *webhookSender {
	active, stop := context.WithCancel(ctx)
	stored := g.Meta().GetNotifications().GetCursor()
	c := &webhookSender{
		group: &musterv1.Group{Id: g.ID(), Epoch: g.Epoch(), CreatedAt: g.Meta().GetCreatedAt()}, stop: stop,
		delivered: n.events.WithLabelValues(g.ID(), "delivered"), dropped: n.events.WithLabelValues(g.ID(), "dropped"),
		log: n.cfg.Logger.With("group", g.ID()), outbox: newOutbox(stored), queued: make(chan struct{}, 1),
	}
	running.Go(func() { n.deliver(ctx, active, c, stored) })
	return c
}

// Observe looks at a group now. Call it before a change that ends refusals, which the next look would miss.
func (n *Notifier) Observe(g *state.Group) {
	if c := n.senderOf(g.ID()); c.serves(g) {
		n.observe(c, g, maxQueue)
	}
}

// observe updates a group's outbox, and reports whether events wait.
func (n *Notifier) observe(c *webhookSender, g *state.Group, limit int) bool {
	progress, refusals, now := n.cfg.Progress(g.ID()), n.cfg.Refusals(g.ID()), time.Now()
	c.mu.Lock()
	c.outbox.readHistory(g)
	if g.Revision() >= c.outbox.seen.GetRevision() { // otherwise another call has read a newer state
		c.outbox.readProgress(g, progress, now)
	}
	c.outbox.readRefusals(g, refusals, now)
	if n.cfg.ClockLead != nil {
		now = now.Add(-n.cfg.ClockLead())
	}
	dropped := c.outbox.trim(limit, now)
	waiting := len(c.outbox.queue) > 0
	c.mu.Unlock()
	if dropped > 0 {
		c.dropped.Add(float64(dropped))
		c.log.Warn("notifications dropped: too old, or too many are waiting", "events", dropped)
	}
	if waiting || dropped > 0 {
		c.wake()
	}
	return waiting
}

// observeNames updates a group's outbox with its ACME names, if that is due. Only Run calls it.
func (n *Notifier) observeNames(c *webhookSender, g *state.Group) {
	now := time.Now()
	if now.Before(c.namesDue) {
		return
	}
	c.namesDue = now.Add(namesInterval)
	names := n.cfg.AcmeNames(g)
	c.mu.Lock()
	moved := c.outbox.readNames(g, names, now)
	c.mu.Unlock()
	if moved {
		c.wake()
	}
}
