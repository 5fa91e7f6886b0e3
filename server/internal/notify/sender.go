package notify

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

const (
	// maxBackoff is below the time after which a failing dependency drops off the list. It also caps Retry-After.
	maxBackoff = 2 * time.Minute
	// maxRejections is how often the webhook may reject the oldest event before later events are tried.
	maxRejections = 5
)

// webhookSender delivers the events of one group.
type webhookSender struct {
	group              *musterv1.Group // only what identifies it: the id, epoch and creation
	stop               context.CancelFunc
	delivered, dropped prometheus.Counter
	log                *slog.Logger
	namesDue           time.Time // of the next look at the ACME names

	mu     sync.Mutex
	outbox *outbox
	queued chan struct{} // holds a signal if the outbox may have changed
}

func (c *webhookSender) wake() {
	select {
	case c.queued <- struct{}{}:
	default:
	}
}

// next returns the oldest event or nil, and the cursor before it.
func (c *webhookSender) next() (*event, *musterv1.NotificationCursor) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.outbox.queue) == 0 {
		return nil, c.outbox.done
	}
	return c.outbox.queue[0], c.outbox.done
}

// choose returns the event to send, or nil.
func (c *webhookSender) choose(r *rejections) *event {
	c.mu.Lock()
	defer c.mu.Unlock()
	return r.choose(c.outbox.queue)
}

// settle counts an event as delivered, unless it was dropped meanwhile, and drops the rejected events before it.
func (c *webhookSender) settle(e *event) {
	c.mu.Lock()
	removed := c.outbox.remove(e)
	c.mu.Unlock()
	if removed > 0 {
		c.delivered.Inc()
	}
	if removed > 1 {
		c.dropped.Add(float64(removed - 1))
		c.log.Warn("notifications dropped: the webhook rejects them, and accepted a later one", "events", removed-1)
	}
}

// hook returns the group's current webhook; nil if it has none.
func (n *Notifier) hook(c *webhookSender) *musterv1.Notifications {
	if g, found := n.cfg.Store.State().Group(c.group.GetId()); found && c.serves(g) {
		return g.Meta().GetNotifications()
	}
	return nil
}

// deliver empties a group's outbox until active ends. A request that has begun, and the commit of its cursor, go on
// until ctx ends, so that the next leader need not repeat it. recorded is the group's stored cursor.
func (n *Notifier) deliver(ctx, active context.Context, c *webhookSender, recorded *musterv1.NotificationCursor) {
	var retry backoff
	for active.Err() == nil {
		if e, done := c.next(); e == nil && done == recorded {
			select {
			case <-c.queued:
			case <-active.Done():
			}
			continue
		}
		n.attempt(ctx, active, c, &retry)
		if _, done := c.next(); done != recorded && n.record(ctx, c, done) {
			recorded = done
		}
		sleep.For(active, interval)
	}
}

// backoff is the state of a webhook's failures.
type backoff struct {
	url, secret string // of the webhook that failed
	cause       string
	pause       time.Duration // 0 unless it is failing
	until       time.Time
	rejections  rejections
}

// rejections tracks which waiting events a webhook has rejected. A rejection may be about the URL as well as about the
// event, and only the acceptance of a later event tells which. That proof is fresh, so a new leader needs no record of
// earlier deliveries, and a hook that was deleted loses no events.
type rejections struct {
	oldest *event
	count  int // of the rejections of oldest
	later  int // how many of the events after oldest were rejected, once each
}

// choose returns the event of a queue to send, or nil: the oldest, or the first untried one if that keeps being rejected.
func (r *rejections) choose(queue []*event) *event {
	if len(queue) == 0 {
		return nil
	}
	if queue[0] != r.oldest {
		*r = rejections{oldest: queue[0]}
	}
	if r.count >= maxRejections && r.later+1 < len(queue) {
		return queue[r.later+1]
	}
	return r.oldest
}

// add records the rejection of the event that choose returned last.
func (r *rejections) add(e *event) {
	if e == r.oldest {
		r.count++
	} else {
		r.later++
	}
}

// attempt sends one event, unless the webhook has failed too recently. A changed one is tried at once.
func (n *Notifier) attempt(ctx, active context.Context, c *webhookSender, retry *backoff) {
	if hook := n.hook(c); hook.GetUrl() != retry.url || hook.GetSecret() != retry.secret {
		*retry = backoff{url: hook.GetUrl(), secret: hook.GetSecret()}
	}
	if time.Now().Before(retry.until) {
		return
	}
	slots := n.requests
	if retry.pause > 0 {
		slots = n.retries
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-active.Done():
		return
	}
	hook := n.hook(c)
	e := c.choose(&retry.rejections)
	if hook == nil || e == nil || !n.cfg.Leads() {
		return
	}
	err := n.post(ctx, hook, e)
	if err == nil {
		c.settle(e)
		*retry = backoff{url: retry.url, secret: retry.secret}
	}
	if active.Err() != nil {
		return
	}
	n.cfg.Report(c.group.GetId(), err)
	if err != nil {
		retry.failed(e, err, c.log)
	}
}

// failed plans the next attempt.
func (b *backoff) failed(e *event, err error, log *slog.Logger) {
	if err.Error() != b.cause {
		b.cause = err.Error()
		log.Warn("cannot notify the group's webhook, retrying", "event", e.Name, "id", e.ID, "error", err)
	}
	status, _ := errors.AsType[statusError](err)
	b.pause = min(max(2*b.pause, interval), maxBackoff)
	jittered := b.pause - rand.N(b.pause/4)
	b.until = time.Now().Add(max(jittered, min(status.retryAfter, maxBackoff)))
	if status.blamesEvent() {
		b.rejections.add(e)
	}
}

// record commits a group's cursor, and reports whether that worked.
func (n *Notifier) record(ctx context.Context, c *webhookSender, cursor *musterv1.NotificationCursor) bool {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	g := proto.CloneOf(c.group)
	g.Notifications = &musterv1.Notifications{Cursor: cursor}
	_, err := n.cfg.Store.Apply(ctx, &musterv1.Command{Time: timestamppb.Now(), Command: &musterv1.Command_ChangeGroup{
		ChangeGroup: &musterv1.ChangeGroupCommand{Group: g, Fields: []string{state.FieldNotificationCursor}},
	}})
	if err != nil {
		c.log.Debug("cannot record a notification, retrying", "error", err)
	}
	return err == nil // the state machine refuses it only for a deleted group
}
