package state

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// MaxMessage bounds a revision's message, in bytes.
const MaxMessage = 1024

// Outcome is the result of a transaction that was evaluated but not committed.
type Outcome struct {
	// Group is the group after the transaction, as Apply would return it; the same
	// pointer if nothing changes.
	Group *Group
	// Changes are the changed resources, in key order.
	Changes []Change
	// Answer is the answer with bodies. Its revision is the one before.
	Answer *musterv1.CommitResponse
}

// Preview evaluates a transaction on g with the code that Apply uses, and does not change g. It
// ignores the command's group.
func Preview(g *Group, cmd *musterv1.CommitCommand, author string, at *timestamppb.Timestamp) (Outcome, error) {
	tx, err := g.evaluate(proto.CloneOf(cmd), author, at)
	if err != nil {
		return Outcome{}, err
	}
	return Outcome{
		Group:   tx.commit(g, cmd, at),
		Changes: tx.differ,
		Answer:  &musterv1.CommitResponse{Revision: g.Revision(), Epoch: g.Epoch(), Changes: tx.answer(true), Rollout: tx.started()},
	}, nil
}

// transaction is an evaluated set of changes to one group.
type transaction struct {
	base  View
	edit  viewTxn
	view  View // the outcome
	stamp stamp

	// explicit lists the keys of the command in its order; cascaded the keys that were
	// deleted with their service or consumer, in key order once finished.
	explicit []resource.Key
	cascaded []resource.Key
	touched  map[resource.Key]bool // true: explicit
	problems resource.Problems
	// order holds the touched keys in key order, and differ the changed resources, once
	// finished.
	order  []resource.Key
	differ []Change

	// staging is the group's rollout afterwards, and event its transition, if there is one.
	staging *staging
	event   *musterv1.RolloutEvent
	// stableOnly holds the objects that an abort deletes, and that the candidate had deleted already. aborted is
	// the rollout that it ends.
	stableOnly []Change
	aborted    *staging
}

// stamp is recorded with each changed resource.
type stamp struct {
	revision uint64
	author   string
	seconds  int64
}

// evaluate runs a transaction on g. The resources in cmd become part of the result.
func (g *Group) evaluate(cmd *musterv1.CommitCommand, author string, at *timestamppb.Timestamp) (*transaction, error) {
	if cmd.ExpectedRevision != nil && cmd.GetExpectedRevision() != g.Revision() || cmd.JudgedOn != nil && cmd.GetJudgedOn() != g.Mark() {
		info, _ := g.RevisionInfo(g.Revision())
		return nil, &RevisionConflict{Group: g.ID(), Expected: cmd.GetExpectedRevision(), Actual: g.Revision(), Author: info.GetAuthor()}
	}
	if len(cmd.GetMessage()) > MaxMessage || strings.ContainsFunc(cmd.GetMessage(), resource.IsUnprintable) {
		return nil, &InvalidError{"message", fmt.Sprintf("is longer than %d bytes or contains a control character", MaxMessage)}
	}
	changes := cmd.GetChanges()
	if cmd.GetRollbackTo() != 0 {
		if len(changes) != 0 {
			return nil, &InvalidError{"rollback_to", "cannot be combined with changes"}
		}
		var err error
		if changes, err = g.changesBackTo(cmd); err != nil {
			return nil, err
		}
	}
	secrets := secretsOf(cmd)
	revision := g.NextRevision()
	if l := cmd.GetLevel(); l != 0 && !level(l).thinsHistory() {
		revision = g.Revision() + 1 // that level's history has no gaps
	}
	tx := newTransaction(g.view, stamp{revision, author, at.GetSeconds()})
	if reverts(cmd) && g.staging != nil {
		tx.stableOnly, tx.aborted = g.deletedFromStable(changes), g.staging
		changes, secrets = g.withStable(changes, cmd.GetRollbackOverrides(), secrets)
	}
	if l := cmd.GetLevel(); l != 0 {
		if err := checkLevel(l); err != nil {
			return nil, err
		}
		tx.edit.level = storedLevel(l)
		tx.dropDocuments()
	}
	if err := g.checkTransition(cmd); err != nil {
		return nil, err
	}
	if err := tx.run(g.ID(), changes, secrets); err != nil {
		return nil, err
	}
	if g.staging == nil && cmd.GetRollout() == nil {
		return tx, nil
	}
	return tx, tx.stage(g, cmd, at)
}

func newTransaction(base View, s stamp) *transaction {
	return &transaction{base: base, edit: base.txn(), stamp: s, touched: map[resource.Key]bool{}}
}

// run stores the secrets, applies the changes and checks the result.
func (t *transaction) run(group string, changes []*musterv1.Change, secrets map[string]string) error {
	t.learn(secrets)
	for i, c := range changes {
		if err := t.apply(group, i, c); err != nil {
			return err
		}
	}
	return t.finish(secrets)
}

func (t *transaction) apply(group string, i int, c *musterv1.Change) error {
	var key resource.Key
	var field string
	switch a := c.GetAction().(type) {
	case *musterv1.Change_Put:
		key, field = resource.KeyOf(a.Put), "put"
	case *musterv1.Change_Delete:
		key, field = resource.KeyFromProto(a.Delete), "delete"
	default:
		t.problem(resource.Key{}, fmt.Sprintf("changes[%d]", i), resource.CodeRequired, "neither put nor delete is set", "")
		return nil
	}
	path := func() string { return fmt.Sprintf("changes[%d].%s", i, field) }
	if reason := checkKey(key); reason != "" {
		t.problem(key, path(), resource.CodeInvalid, reason, "")
		return nil
	}
	if t.touched[key] {
		t.problem(key, path(), resource.CodeDuplicate, "the transaction changes "+key.String()+" twice", "change each resource once")
		return nil
	}
	current := t.edit.get(key)
	if field == "put" {
		t.put(key, c.GetPut())
	} else {
		if current == nil {
			if _, there := t.base.Get(key); !there {
				return &NotFoundError{Group: group, Key: key}
			}
		}
		t.remove(key)
	}
	t.touched[key] = true
	t.explicit = append(t.explicit, key)
	return nil
}

// put stores the resource and sets its times. If nothing else differs from the base, it stores
// the base's entry, so that the resource counts as unchanged.
func (t *transaction) put(key resource.Key, r *musterv1.Resource) {
	before, existed := t.base.Get(key)
	create, update := timesOf(r)
	if existed && create != nil {
		wasCreated, wasUpdated := timesOf(before.Resource)
		*create, *update = *wasCreated, *wasUpdated
	}
	if existed && proto.Equal(before.Resource, r) {
		if current := t.edit.get(key); current != nil {
			return // before, or before with new secrets
		} else if before.served == nil {
			t.edit.set(before)
			return
		}
	}
	created := t.stamp.revision
	if existed {
		created = before.Created
	}
	if create != nil {
		*update = t.stamp.seconds
		if !existed {
			*create = t.stamp.seconds
		}
	}
	t.edit.set(t.edit.withSecrets(&Entry{Key: key, Resource: r, Revision: t.stamp.revision, Author: t.stamp.author, Created: created}))
}

// remove deletes a resource and those that belong to it. It reports a problem if the transaction
// itself has put one of them.
func (t *transaction) remove(key resource.Key) {
	for _, child := range t.edit.children(key) {
		if explicit, seen := t.touched[child]; explicit {
			path, _ := parentOf(t.edit.get(child))
			t.problem(child, path, resource.CodeReference, named(key)+" is deleted by the same transaction", "delete it too, or keep its parent")
		} else if !seen {
			t.touched[child] = false
		}
		t.edit.remove(child)
	}
	t.edit.remove(key)
}

// finish refuses a transaction that leaves a route without its service, a credential without its
// consumer, or anything without what it refers to.
func (t *transaction) finish(secrets map[string]string) error {
	t.order = slices.SortedFunc(maps.Keys(t.touched), compareKeys)
	for _, key := range t.order {
		if !t.touched[key] {
			t.cascaded = append(t.cascaded, key)
		}
		after := t.edit.get(key)
		if after != nil {
			t.checkReferences(after)
		}
		if isShared(key.Kind) && (after == nil || key.Kind == musterv1.Kind_KIND_SSL && !isClientCert(after)) {
			t.checkReferrers(key)
		}
	}
	if len(t.problems) > 0 {
		return t.problems
	}
	t.forget(secrets)
	t.view = t.edit.commit()
	for _, key := range t.order {
		if c := t.change(key); c.Before != c.After {
			t.differ = append(t.differ, c)
		}
	}
	return nil
}

func (t *transaction) checkReferences(e *Entry) {
	for _, ref := range resource.References(e.Resource) {
		switch target := t.edit.get(ref.To); {
		case target == nil:
			t.problem(e.Key, ref.Path, resource.CodeReference, named(ref.To)+" does not exist", howToCreate(ref.To))
		case ref.To.Kind == musterv1.Kind_KIND_SSL && !isClientCert(target) && e.Resource.GetListener() == nil:
			t.problem(e.Key, ref.Path, resource.CodeReference, named(ref.To)+" is not of type client", "refer to an ssl of type client")
		}
	}
}

// howToCreate returns the hint for a reference to a missing object. The default listeners are not objects.
func howToCreate(key resource.Key) string {
	if fields := map[string]string{"http": "port: 9080", "https": "port: 9443, protocol: https"}[key.ID]; fields != "" && key.Kind == musterv1.Kind_KIND_LISTENER {
		return "to refer to a default listener, declare it: `listeners: [{id: " + key.ID + ", " + fields + "}]`"
	}
	return "create the " + resource.KindName(key.Kind) + " first, or in the same transaction"
}

// checkReferrers reports objects that still refer to a removed one, or to a certificate that is
// none for upstreams any more.
// checkReferences covers those that the transaction touches.
func (t *transaction) checkReferrers(shared resource.Key) {
	for _, e := range t.edit.referrers(referrerPrefix(shared)) {
		if _, touched := t.touched[e.Key]; touched || t.edit.get(shared) != nil && e.Resource.GetListener() != nil {
			continue
		}
		for _, ref := range resource.References(e.Resource) {
			if ref.To == shared {
				t.problem(e.Key, ref.Path, resource.CodeReferenced, named(shared)+" would be deleted, but is still referenced", "change or delete this object too")
			}
		}
	}
}

// named returns a resource's name for messages.
func named(key resource.Key) string { return fmt.Sprintf("%s %q", resource.KindName(key.Kind), key.ID) }

// isClientCert reports whether upstreams can refer to e.
func isClientCert(e *Entry) bool { return e != nil && e.Resource.GetSsl().GetType() == "client" }

// parentOf returns the resource to which e belongs, and the field that refers to it.
func parentOf(e *Entry) (field string, parent resource.Key) {
	if id := parentService(e.Resource); id != "" {
		return "service_id", resource.Key{Kind: musterv1.Kind_KIND_SERVICE, ID: id}
	}
	if c := e.Resource.GetCredential(); c != nil {
		return "consumer", resource.Key{Kind: musterv1.Kind_KIND_CONSUMER, ID: c.GetConsumer()}
	}
	return "", resource.Key{}
}

func (t *transaction) problem(key resource.Key, path, code, message, hint string) {
	t.problems = append(t.problems, resource.Problem{Object: key, Path: path, Code: code, Message: message, Hint: hint})
}

func (t *transaction) change(key resource.Key) Change {
	before, _ := t.base.Get(key)
	after, _ := t.view.Get(key)
	return Change{key, before, after}
}

// committed is Proto without the comparison of contents: put has kept the base's entry where
// the content is the same.
func (c Change) committed(bodies bool) *musterv1.ResourceChange {
	m := &musterv1.ResourceChange{Key: c.Key.Proto(), Result: musterv1.ChangeResult_CHANGE_RESULT_UPDATED}
	switch {
	case c.Before == c.After:
		m.Result = musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED
	case c.Before == nil:
		m.Result = musterv1.ChangeResult_CHANGE_RESULT_CREATED
	case c.After == nil:
		m.Result = musterv1.ChangeResult_CHANGE_RESULT_DELETED
	}
	c.addBodies(m, bodies)
	return m
}

// answer returns the result of each change in the command's order, then the cascaded deletions
// in key order.
func (t *transaction) answer(bodies bool) []*musterv1.ResourceChange {
	out := make([]*musterv1.ResourceChange, 0, len(t.touched))
	for _, key := range t.explicit {
		c := t.change(key)
		if s := t.aborted; s != nil && s.staged[key] && c.Before == c.After { // new outside the cohort
			c.Before, _ = s.stable.Get(key)
		}
		out = append(out, c.committed(bodies))
	}
	for _, c := range t.stableOnly {
		out = append(out, c.committed(bodies))
	}
	for _, key := range t.cascaded {
		if c := t.change(key); c.Before != c.After {
			out = append(out, c.committed(bodies))
		}
	}
	return out
}

// commit returns the group with the transaction as its next revision, or g if nothing changed.
func (t *transaction) commit(g *Group, cmd *musterv1.CommitCommand, at *timestamppb.Timestamp) *Group {
	forms := t.formsAfter(g.forms, cmd.GetChanges())
	upgrades := t.view.level != g.view.level || cmd.GetUpgradedTo() > g.meta.GetUpgradedTo()
	if len(t.differ) == 0 && !upgrades && t.staging == g.staging && forms == g.forms {
		return g
	}
	info := &musterv1.Revision{
		Revision:    t.stamp.revision,
		Epoch:       g.Epoch(),
		Author:      t.stamp.author,
		Message:     cmd.GetMessage(),
		CommittedAt: at,
		RollbackTo:  cmd.GetRollbackTo(),
		Rollout:     t.event,
	}
	if t.view.level != g.view.level {
		info.Level = cmd.GetLevel()
	}
	if t.view.rules().keepsSeriesBases() {
		info.SeriesBase = cmd.GetSeriesBase()
	}
	for _, c := range t.differ {
		info.Changes = append(info.Changes, c.committed(true))
	}
	next := &Group{meta: proto.CloneOf(g.meta), view: t.view, staging: t.staging, forms: forms}
	next.meta.Revision, next.meta.Level = t.stamp.revision, t.view.level
	next.meta.UpgradedTo = max(g.meta.GetUpgradedTo(), cmd.GetUpgradedTo())
	switch {
	case !t.view.rules().keepsKeyShards():
		next.meta.KeyShards = nil
	case cmd.GetKeyShards():
		next.meta.KeyShards = new(true)
	}
	next.meta.Resources = uint64(t.view.Len())
	next.bytes = g.bytesAfter(t.differ)
	kept, added := g.history, newRecord(info, t.view, cmd.GetMark())
	if len(kept.records) == 0 {
		kept.baseRev = t.stamp.revision - 1
	} else if t.stamp.revision > g.Revision()+1 {
		added.before = new(g.view)
	}
	next.history = kept.with(added, g.meta.GetHistoryLimit())
	return next
}
