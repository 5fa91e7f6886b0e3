package controller

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/ingress/translate"
	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// leader is a replica while it holds the Lease.
type leader struct {
	*Controller
	group     *group
	reporter  *reporter
	seniority seniority

	// mu guards the plan against the reporter, which reads the owners of items.
	mu   sync.Mutex
	plan *translate.Plan

	// keys are the items that may differ from the group's, and next is what the reporter will get.
	keys    []resource.Key
	next    outcome
	refused map[translate.Key]string
	// recalled is set once the group's records have been read. From then on the plan has the newest.
	recalled bool
}

func (c *Controller) newLeader() *leader {
	l := &leader{Controller: c, next: newOutcome(), group: &group{
		client: client.New(c.cfg.Admin), admin: musterv1.NewAdminServiceClient(c.cfg.Admin),
		id: c.cfg.Group, manager: c.manager(), log: c.cfg.Logger, settings: c.cfg.settings,
		namespaces: map[resource.Key]string{},
	}}
	l.reporter = newReporter(c, l.owners)
	c.watcher.setRecords(nil) // another leader may have ended those of this replica's last term
	return l
}

func newOutcome() outcome {
	return outcome{reports: map[translate.Key]*translate.Report{}, revisions: map[translate.Key]uint64{}}
}

func (c *Controller) lead(ctx context.Context, election *lease) {
	l := c.newLeader()
	c.metrics.leader.Set(1)
	defer c.metrics.resign()
	defer c.health.wrote(nil)
	l.seniority = c.awaitSeniority(ctx, election)
	if ctx.Err() != nil {
		return
	}
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { l.reporter.run(ctx) })
	tasks.Go(func() { c.roll(ctx) })
	tick := time.NewTicker(checkPeriod)
	defer tick.Stop()
	failures, upgrades := changedErrors{log: c.cfg.Logger}, changedErrors{log: c.cfg.Logger}
	for check := true; ctx.Err() == nil; {
		err := l.round(ctx, check)
		failures.note(ctx, "cannot write the group", cmp.Or(err, l.group.behind()))
		if err != nil {
			sleep.For(ctx, checkPeriod/2)
			continue
		}
		if l.group.unaccepted != nil {
			upgrades.note(ctx, "cannot accept the upgrade", l.group.acceptUpgrade(ctx))
		}
		select {
		case <-ctx.Done():
		case <-tick.C:
			check = true
		case <-c.watcher.changed:
			// Most changes come alone, so the window is used to translate the first.
			end := time.Now().Add(batchWindow)
			l.replan()
			sleep.For(ctx, time.Until(end))
			check = false
		}
	}
}

// round writes the cluster's changes to the group, and passes the outcome to the reporter. With check it
// first looks whether the group is still as it was left.
func (l *leader) round(ctx context.Context, check bool) (err error) {
	g, start := l.group, time.Now()
	if check || g.digests == nil {
		err = g.read(ctx)
	}
	if err == nil && !l.recalled {
		err = l.recall(ctx)
	}
	l.replan()
	listed, revision := g.listed, g.revision
	if err == nil {
		err = g.write(ctx, l.plan, l.keys)
	}
	o := l.next
	l.keys, l.next = nil, newOutcome() // after an error the whole group is compared
	if err != nil {
		clear(o.revisions)
		l.metrics.failures.Inc()
	} else {
		l.stamp(o.revisions, listed)
		if g.revision != revision {
			l.metrics.transactions.Observe(time.Since(start).Seconds())
		}
	}
	o.refused, o.epoch, o.err = l.refused, g.epoch, err
	l.reporter.publish(o)
	l.health.wrote(cmp.Or(err, g.behind()))
	return err
}

// recall reads the records of the listed group. Without them a plan would open the Ingresses whose guards are deleted.
func (l *leader) recall(ctx context.Context) error {
	var records []*translate.Object
	for key := range l.group.digests {
		if !translate.IsRecord(key) {
			continue
		}
		stored, err := l.group.stored(ctx, key)
		if err != nil {
			return err
		}
		records = append(records, translate.Record(stored.GetPluginConfig()))
	}
	if l.plan != nil { // it was made while the group could not be read
		records = append(records, l.plan.Records...)
	}
	l.watcher.setRecords(records)
	l.recalled = true
	return nil
}

// stamp gives the group's revision to the objects that a transaction changed, or to all.
func (l *leader) stamp(revisions map[translate.Key]uint64, all bool) {
	before := l.refused
	l.refused = refusedOwners(l.plan, l.group.refusals)
	for owner := range before {
		if l.refused[owner] == "" {
			revisions[owner] = 0
		}
	}
	for owner := range revisions { // its change may be a removal, which has no item
		if l.refused[owner] == "" && l.plan.Reports[owner] != nil && slices.Contains(l.group.waiting, owner.Namespace) {
			l.refused[owner] = l.group.why
		}
	}
	if all {
		for _, item := range l.plan.Items {
			for _, owner := range item.Owners {
				revisions[owner] = 0
			}
		}
	}
	for owner := range revisions {
		revisions[owner] = l.group.revision
	}
}

// replan takes the changes of the cluster into the plan.
func (l *leader) replan() {
	var changed, touched []translate.Key
	endpoints := map[translate.Key]bool{}
	for _, change := range l.watcher.take() {
		if change.before != nil {
			l.cluster.Remove(change.before)
		}
		if change.after != nil {
			l.cluster.Add(change.after)
		}
		switch o := cmp.Or(change.after, change.before); {
		case change.before != nil && change.after != nil && change.before.SameIntent(change.after):
			touched = append(touched, o.Key()) // its status may need to be written again
		case o.Kind == "EndpointSlice":
			endpoints[translate.ServiceOf(o)], endpoints[translate.ServiceOf(cmp.Or(change.before, o))] = true, true
		default:
			changed = append(changed, o.Key())
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	changes := l.update(changed)
	l.keys = append(l.keys, changes.Items...)
	for service := range endpoints {
		l.keys = append(l.keys, l.plan.Refresh(l.cluster, service)...)
	}
	for _, key := range changes.Reports {
		l.next.reports[key] = l.plan.Reports[key]
	}
	for _, key := range touched {
		if report := l.plan.Reports[key]; report != nil {
			l.next.reports[key] = report
		}
	}
	for _, owner := range changes.Owners {
		l.next.revisions[owner] = 0 // until stamp
	}
	if changes.Services {
		l.next.services = &services{l.plan.Services, l.plan.Obsolete}
		l.watcher.setRecords(l.plan.Records)
	}
}

// update updates the plan, or makes the first.
func (l *leader) update(changed []translate.Key) translate.Changes {
	if l.plan != nil {
		return l.plan.Update(l.cluster, changed)
	}
	options := l.options
	options.Predecessor, options.Since = l.seniority.predecessor, l.seniority.since
	l.plan = translate.Translate(l.cluster, options, nil)
	return translate.Changes{Services: true, Reports: slices.Collect(maps.Keys(l.plan.Reports))}
}

// owners may be called concurrently.
func (l *leader) owners(key resource.Key) []translate.Key {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.plan == nil {
		return nil
	}
	return l.plan.Owners(key)
}
