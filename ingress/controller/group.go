package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// managedKinds are those that Kubernetes objects can become. The group's others stay as they are, and so
// does plugin metadata that this leader has not planned.
var managedKinds = []musterv1.Kind{
	musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_LISTENER,
	musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CREDENTIAL, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_GLOBAL_RULE,
	musterv1.Kind_KIND_PLUGIN_METADATA,
}

// group writes plans to a muster group.
type group struct {
	client      *client.Client
	admin       musterv1.AdminServiceClient
	id, manager string
	log         *slog.Logger
	// settings returns the group's settings with those of the controller.
	settings func(stored *musterv1.Settings) *musterv1.Resource

	// digests are those of the group's objects at the revision; nil when they are not known.
	digests         map[resource.Key]string
	epoch, revision uint64
	// listed is set from when the group is listed until it has been compared with a whole plan.
	listed bool
	// newSettings replace the group's in the next transaction; nil if those need no change.
	newSettings *musterv1.Resource
	// refusals are those of the objects that the group does not have as planned.
	refusals map[resource.Key][]refusal
	retried  time.Time
	// namespaces are those for which objects were last planned, so that removed ones have one too.
	namespaces map[resource.Key]string
	// waiting are the namespaces whose changes do not fit into the group, and why says so.
	waiting []string
	why     string
	// unaccepted is the group as last read if it needs acceptUpgrade, else nil.
	unaccepted *musterv1.Group
}

// write makes the group what the plan says. Unless the group was just listed, only the keys may differ.
func (g *group) write(ctx context.Context, plan *translate.Plan, keys []resource.Key) error {
	if g.listed {
		keys = slices.AppendSeq(slices.Collect(maps.Keys(plan.Items)), maps.Keys(g.digests))
		keys = slices.DeleteFunc(keys, func(key resource.Key) bool {
			return key.Kind == musterv1.Kind_KIND_PLUGIN_METADATA && plan.Items[key] == nil && g.namespaces[key] == ""
		})
		// These were planned and removed again while the group could not be written.
		maps.DeleteFunc(g.namespaces, func(key resource.Key, _ string) bool { return plan.Items[key] == nil && g.digests[key] == "" })
	}
	for _, key := range keys {
		if owners := plan.Owners(key); len(owners) > 0 {
			g.namespaces[key] = owners[0].Namespace
		} else if g.digests[key] == "" {
			delete(g.namespaces, key)
		}
	}
	// While namespaces wait, any other change may depend on theirs.
	endpoints := !slices.ContainsFunc(keys, func(key resource.Key) bool { return !g.hasEndpoints(plan, key) })
	full := len(g.waiting) > 0 && (!endpoints || time.Since(g.retried) > quotaPeriod)
	// What was refused is offered again if it changed, or if something that was in its way may be gone.
	retry := full || g.listed || time.Since(g.retried) > retryPeriod ||
		slices.ContainsFunc(keys, func(key resource.Key) bool { return g.refusals[key] != nil || plan.Items[key] == nil })
	if retry {
		keys, g.refusals, g.retried = slices.AppendSeq(keys, maps.Keys(g.refusals)), nil, time.Now()
	}
	tx := newTransaction(plan, g.digests, keys)
	if len(g.waiting) > 0 && !retry { // only endpoints, which close no route
		maps.Copy(tx.refusals, g.refusals)
		tx.waiting, tx.why = g.waiting, g.why
	} else {
		tx.inherit(g.refusals)
	}
	if g.newSettings != nil {
		tx.settings, tx.keys[resource.SettingsKey()] = g.newSettings, true
	}
	err := g.commit(ctx, tx)
	if tooMuch(err) && len(tx.waiting) == 0 {
		tx, err = g.commitWhatFits(ctx, tx, err)
	}
	switch status.Code(err) {
	case codes.OK:
		for key := range tx.held {
			tx.refusals[key] = []refusal{{message: tx.why}}
		}
		for _, why := range tx.refusals[resource.SettingsKey()] { // they have no object for an Event
			if tx.settings != nil {
				g.log.Error("a setting from the flags was refused", "group", g.id, "error", why.String())
			}
		}
		g.listed, g.newSettings, g.refusals, g.waiting, g.why = false, nil, tx.refusals, tx.waiting, tx.why
		return nil
	case codes.ResourceExhausted, codes.InvalidArgument: // too much as a whole: what is served must still follow its pods
		upstreams := slices.DeleteFunc(sortedKeys(g.digests), func(key resource.Key) bool { return !g.hasEndpoints(plan, key) })
		err = errors.Join(err, g.commit(ctx, newTransaction(plan, g.digests, upstreams)))
	}
	g.digests = nil
	return err
}

// behind returns an error while the changes of namespaces do not fit.
func (g *group) behind() error {
	if len(g.waiting) == 0 {
		return nil
	}
	return fmt.Errorf("the namespaces %v wait; their objects report: %s", g.waiting, g.why)
}

// read claims the group, and lists its objects unless they are known.
func (g *group) read(ctx context.Context) error {
	known := g.digests
	g.digests = nil // until the group is known to be as it was left
	got, err := g.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: g.id})
	if err != nil {
		return fmt.Errorf("read the group %s: %w", g.id, err)
	}
	meta := got.GetGroup()
	if err := g.claim(ctx, meta); err != nil {
		return err
	}
	g.unaccepted = nil
	if needsAcceptance(meta) {
		g.unaccepted = meta
	}
	if known != nil && meta.GetEpoch() == g.epoch && meta.GetRevision() == g.revision {
		g.digests = known
		return nil
	}
	list, err := g.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: g.id, Kinds: managedKinds, Digests: true})
	if err != nil {
		return fmt.Errorf("list the group %s: %w", g.id, err)
	}
	if err := g.readSettings(ctx, list.GetRevision()); err != nil {
		return err
	}
	g.digests, g.listed = map[resource.Key]string{}, true
	g.epoch, g.revision = meta.GetEpoch(), list.GetRevision()
	for _, stored := range list.GetResources() {
		g.digests[resource.KeyOf(stored.GetResource())] = string(stored.GetDigest())
	}
	return nil
}

// readSettings finds out whether the settings need a change. The first transaction always writes them:
// data planes may wait for a revision, and the cluster may have nothing else to write.
func (g *group) readSettings(ctx context.Context, revision uint64) error {
	got, err := g.admin.GetResource(ctx, &musterv1.GetResourceRequest{Group: g.id, Key: resource.SettingsKey().Proto()})
	if err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("read the settings of the group %s: %w", g.id, err)
	}
	stored := cmp.Or(got.GetResource().GetResource().GetSettings(), &musterv1.Settings{})
	g.newSettings = g.settings(stored)
	if revision > 0 && proto.Equal(g.newSettings.GetSettings(), stored) {
		g.newSettings = nil
	}
	return nil
}

// claimable returns why a manager can neither write nor claim a group.
func claimable(meta *musterv1.Group, manager string) error {
	switch id, by := meta.GetId(), meta.GetManagedBy(); {
	case by == manager:
	case meta.GetType() != state.TypeIngressController:
		return fmt.Errorf("the group %s is of type %s: create one with --type %s", id, meta.GetType(), state.TypeIngressController)
	case by != "":
		return fmt.Errorf("the group %s is managed by %s; `muster group update %[1]s --managed-by ''` hands it over to this controller", id, by)
	}
	return nil
}

func (g *group) claim(ctx context.Context, meta *musterv1.Group) error {
	if err := claimable(meta, g.manager); err != nil || meta.GetManagedBy() == g.manager {
		return err
	}
	_, err := g.admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: meta.GetId(), ManagedBy: &g.manager}, UpdateMask: []string{state.FieldManagedBy},
	})
	if err != nil {
		return fmt.Errorf("claim the group %s: %w", g.id, err)
	}
	g.log.Info("claimed the group", "group", g.id, "manager", g.manager)
	if meta.GetRollout() != "" {
		g.log.Warn("the group's rollout plan does not stage the controller's changes, which reach all data planes at once", "group", g.id)
	}
	return nil
}

// keepReferenced follows a refused transaction. An object that stays as it was keeps what it refers to, such as a listener
// its certificates. It reports whether another attempt would delete less.
func (g *group) keepReferenced(ctx context.Context, tx *transaction, refused error) (kept bool) {
	for _, v := range violationsOf(refused) {
		if v.GetReason() != resource.CodeReferenced {
			continue
		}
		key, field := tx.objectOf(v.GetField(), nil)
		stored, err := g.stored(ctx, key)
		if err != nil { // the transaction fails, and is repeated
			return false
		}
		for _, ref := range resource.References(stored) {
			if r, keep := tx.offer(ref.To); r == nil && !keep {
				tx.refuse(ref.To, refusal{field, v.GetDescription()})
				kept = true
			}
		}
	}
	return kept
}

// commit repeats a transaction without what the server refuses.
func (g *group) commit(ctx context.Context, tx *transaction) error {
	for {
		changes := tx.changes()
		if len(changes) == 0 {
			return nil
		}
		resp, err := g.client.Commit(ctx, &musterv1.CommitRequest{
			Group: g.id, Manager: g.manager, Changes: changes, ExpectedRevision: &g.revision, Message: tx.message(changes), WholePriorities: true,
		})
		if err != nil && (g.keepReferenced(ctx, tx, err) || tx.learn(err, changes)) {
			continue
		} else if err != nil {
			return fmt.Errorf("commit to the group %s: %w", g.id, err)
		}
		g.revision = resp.GetRevision()
		for _, c := range changes {
			if delete(g.digests, keyOf(c)); c.GetPut() != nil {
				g.digests[keyOf(c)] = string(resource.Digest(c.GetPut()))
			} else if tx.plan.Items[keyOf(c)] == nil {
				delete(g.namespaces, keyOf(c))
			}
		}
		g.log.Debug("committed", "revision", g.revision, "changes", len(changes))
		return nil
	}
}
