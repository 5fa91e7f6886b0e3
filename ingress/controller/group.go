package controller

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/ingress/translate"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/admin"
)

// managedKinds are those that Kubernetes objects can become. The group's others stay as they are.
var managedKinds = []musterv1.Kind{
	musterv1.Kind_KIND_SERVICE, musterv1.Kind_KIND_ROUTE, musterv1.Kind_KIND_STREAM_ROUTE, musterv1.Kind_KIND_UPSTREAM, musterv1.Kind_KIND_LISTENER,
	musterv1.Kind_KIND_SSL, musterv1.Kind_KIND_CONSUMER, musterv1.Kind_KIND_CREDENTIAL, musterv1.Kind_KIND_PLUGIN_CONFIG, musterv1.Kind_KIND_GLOBAL_RULE,
}

// group writes plans to a muster group.
type group struct {
	admin       musterv1.AdminServiceClient
	id, manager string
	log         *slog.Logger

	// digests are those of the group's objects at the revision; nil when they are not known.
	digests         map[resource.Key]string
	epoch, revision uint64
	written         *written
}

// written says how a plan went into the group. It is immutable.
type written struct {
	plan  *translate.Plan
	at    time.Time
	epoch uint64
	// revisions are those that last changed what an object of Kubernetes is made into.
	revisions map[translate.Key]uint64
	// refused says what the server did not take of an object.
	refused map[translate.Key]string
}

// sync makes the group what the plan says. If the plan was written before, only the keys may differ.
// With check it first looks whether the group is still as it was left.
func (g *group) sync(ctx context.Context, plan *translate.Plan, keys []resource.Key, check bool) (err error) {
	defer func() {
		if err != nil {
			g.digests = nil
		}
	}()
	if check || g.digests == nil {
		if err := g.read(ctx); err != nil {
			return err
		}
	}
	if w := g.written; w != nil && w.plan == plan && (len(w.refused) == 0 || time.Since(w.at) < retryPeriod) {
		tx := newTransaction(plan, g.digests, keys)
		if _, err := g.commit(ctx, tx); err != nil || len(tx.refusals) == 0 {
			return err
		}
	}
	tx := newTransaction(plan, g.digests, slices.AppendSeq(slices.Collect(maps.Keys(plan.Items)), maps.Keys(g.digests)))
	changed, err := g.commit(ctx, tx)
	switch status.Code(err) {
	case codes.OK:
		g.written = g.record(tx, changed)
	case codes.ResourceExhausted, codes.InvalidArgument: // too much as a whole: what is served must still follow its pods
		upstreams := slices.DeleteFunc(sortedKeys(g.digests), func(key resource.Key) bool {
			return key.Kind != musterv1.Kind_KIND_UPSTREAM && key.Kind != musterv1.Kind_KIND_STREAM_ROUTE || plan.Items[key] == nil
		})
		_, also := g.commit(ctx, newTransaction(plan, g.digests, upstreams))
		err = errors.Join(err, also)
	}
	return err
}

// read claims the group, and lists its objects unless they are known.
func (g *group) read(ctx context.Context) error {
	got, err := g.admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: g.id})
	if err != nil {
		return fmt.Errorf("read the group %s: %w", g.id, err)
	}
	meta := got.GetGroup()
	if err := g.claim(ctx, meta); err != nil {
		return err
	}
	if g.digests != nil && meta.GetEpoch() == g.epoch && meta.GetRevision() == g.revision {
		return nil
	}
	list, err := g.admin.ListResources(ctx, &musterv1.ListResourcesRequest{Group: g.id, Kinds: managedKinds, Digests: true})
	if err != nil {
		return fmt.Errorf("list the group %s: %w", g.id, err)
	}
	g.digests, g.epoch, g.revision, g.written = map[resource.Key]string{}, meta.GetEpoch(), list.GetRevision(), nil
	for _, stored := range list.GetResources() {
		g.digests[resource.KeyOf(stored.GetResource())] = string(stored.GetDigest())
	}
	return nil
}

func (g *group) claim(ctx context.Context, meta *musterv1.Group) error {
	switch by := meta.GetManagedBy(); {
	case by == g.manager:
		return nil
	case meta.GetType() != state.TypeIngressController:
		return fmt.Errorf("the group %s is of type %s: create one with --type %s", g.id, meta.GetType(), state.TypeIngressController)
	case by != "":
		return fmt.Errorf("the group %s is managed by %s; `muster group update %[1]s --managed-by ''` hands it over to this controller", g.id, by)
	}
	_, err := g.admin.UpdateGroup(ctx, &musterv1.UpdateGroupRequest{
		Group: &musterv1.Group{Id: meta.GetId(), ManagedBy: &g.manager}, UpdateMask: []string{state.FieldManagedBy}, RequestId: rand.Text(),
	})
	if err != nil {
		return fmt.Errorf("claim the group %s: %w", g.id, err)
	}
	g.log.Info("claimed the group", "group", g.id, "manager", g.manager)
	return nil
}

// commit repeats a transaction without what the server refuses, and returns the changes that it took.
func (g *group) commit(ctx context.Context, tx *transaction) ([]*musterv1.Change, error) {
	for {
		changes := tx.changes()
		if len(changes) == 0 {
			return nil, nil
		}
		resp, err := g.send(ctx, &musterv1.CommitRequest{
			Group: g.id, Manager: g.manager, Changes: changes, ExpectedRevision: &g.revision, RequestId: rand.Text(), Message: tx.message(changes),
		})
		if err != nil && tx.learn(err, changes) {
			continue
		} else if err != nil {
			return nil, fmt.Errorf("commit to the group %s: %w", g.id, err)
		}
		g.revision = resp.GetRevision()
		for _, c := range changes {
			if delete(g.digests, keyOf(c)); c.GetPut() != nil {
				g.digests[keyOf(c)] = string(resource.Digest(c.GetPut()))
			}
		}
		g.log.Debug("committed", "revision", g.revision, "changes", len(changes))
		return changes, nil
	}
}

func (g *group) send(ctx context.Context, req *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	if proto.Size(req) <= admin.MaxRequest {
		return g.admin.Commit(ctx, req)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	stream, err := g.admin.CommitInParts(ctx)
	if err != nil {
		return nil, err
	}
	for part := range slices.Chunk(req.Changes, 1) { // two objects may be too large for one message
		req.Changes = part
		if stream.Send(&musterv1.CommitInPartsRequest{Part: req}) != nil {
			break // CloseAndRecv says why
		}
		req = &musterv1.CommitRequest{}
	}
	resp, err := stream.CloseAndRecv()
	return resp.GetCommit(), err
}

// record returns how a transaction over the whole plan went.
func (g *group) record(tx *transaction, changes []*musterv1.Change) *written {
	w := &written{plan: tx.plan, at: time.Now(), epoch: g.epoch, revisions: map[translate.Key]uint64{}, refused: tx.refusedOwners()}
	before := g.written
	if before == nil {
		before = &written{plan: tx.plan}
	}
	for _, item := range tx.plan.Items {
		for _, owner := range item.Owners {
			if w.revisions[owner] = before.revisions[owner]; w.revisions[owner] == 0 {
				w.revisions[owner] = g.revision
			}
		}
	}
	for _, c := range changes {
		for _, owner := range slices.Concat(tx.plan.Owners(keyOf(c)), before.plan.Owners(keyOf(c))) {
			w.revisions[owner] = g.revision
		}
	}
	return w
}
