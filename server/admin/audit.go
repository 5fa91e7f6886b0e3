package admin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/display"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
)

// ListAuditRecords implements AccessService.
func (s *Service) ListAuditRecords(ctx context.Context, req *musterv1.ListAuditRecordsRequest) (*musterv1.ListAuditRecordsResponse, error) {
	for _, c := range []struct {
		field        string
		asked, known []string
	}{{"actions", req.GetActions(), auth.Actions()}, {"results", req.GetResults(), auth.Results()}} {
		for _, value := range c.asked {
			if !slices.Contains(c.known, value) {
				return nil, toStatus(&state.InvalidError{Field: c.field, Reason: fmt.Sprintf("%q is not one of %s", value, strings.Join(c.known, ", "))})
			}
		}
	}
	// A page starts at this record of this batch, and goes back.
	position, index := uint64(math.MaxUint64), 0
	if token := req.GetPageToken(); token != "" {
		if _, err := fmt.Sscanf(token, "%d-%d", &position, &index); err != nil {
			return nil, toStatus(errPageToken())
		}
	}
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, toStatus(err)
	}
	groups := make([]string, len(req.GetGroups()))
	for i, idOrName := range req.GetGroups() {
		groups[i] = s.groupID(idOrName)
	}
	resp := &musterv1.ListAuditRecordsResponse{Position: req.GetAfter()}
	since := req.GetSince().AsTime()
	sees := seesRecords(ctx, st)
	for batch := range st.Audit() {
		if batch.GetPosition() <= req.GetAfter() || resp.GetMore() {
			break
		}
		resp.Position = max(resp.Position, batch.GetPosition())
		if batch.GetPosition() > position {
			continue
		}
		records := &musterv1.AuditRecords{}
		if err := proto.Unmarshal(batch.GetRecords(), records); err != nil {
			return nil, toStatus(fmt.Errorf("audit records: %w", err))
		}
		for i, r := range slices.Backward(records.GetRecords()) {
			if batch.GetPosition() == position && i > index {
				continue
			}
			if !oneOf(groups, r.GetGroup()) || !oneOf(req.GetAuthors(), r.GetAuthor()) || !oneOf(req.GetActions(), r.GetAction()) ||
				!oneOf(req.GetResults(), r.GetResult()) || req.Since != nil && r.GetAt().AsTime().Before(since) || !sees(r) {
				continue
			}
			if n := int(req.GetLimit()); n > 0 && len(resp.Records) == n {
				resp.More, resp.NextPageToken = true, fmt.Sprintf("%d-%d", batch.GetPosition(), i)
				break
			}
			resp.Records = append(resp.Records, r)
		}
	}
	nameRecords(st, resp.Records)
	slices.Reverse(resp.Records)
	// Batches of several servers overlap by a second or two.
	slices.SortStableFunc(resp.Records, func(a, b *musterv1.AuditRecord) int { return a.GetAt().AsTime().Compare(b.GetAt().AsTime()) })
	return resp, nil
}

func oneOf(asked []string, value string) bool {
	return len(asked) == 0 || slices.Contains(asked, value)
}

// seesRecords returns whether the caller may see a record. Of a group that is gone, its labels are, too:
// only keys for all groups and for its id are for it. Whoever has a group sees nothing of an earlier one
// with its id. Without a group a record is about the cluster.
func seesRecords(ctx context.Context, st *state.State) func(*musterv1.AuditRecord) bool {
	caller, _ := auth.FromContext(ctx)
	never := time.Unix(math.MaxInt32, 0)
	from := map[string]time.Time{"": never} // since when the caller sees the records of a group, by id
	if caller.Allows(auth.Action{Verb: auth.Read, Kind: auth.KindAPIKey}, nil) {
		from[""] = time.Time{}
	}
	return func(r *musterv1.AuditRecord) bool {
		since, decided := from[r.GetGroup()]
		if !decided {
			meta, created := &musterv1.Group{Id: r.GetGroup()}, time.Time{}
			if g, found := st.Group(r.GetGroup()); found && g.ID() == r.GetGroup() {
				meta, created = g.Meta(), g.ExistsSince()
			}
			switch {
			case !caller.Sees(meta):
				since = never
			case !caller.Sees(nil):
				since = created
			}
			from[r.GetGroup()] = since
		}
		return !r.GetAt().AsTime().Before(since) && (!r.GetOutsider() || caller.Sees(nil))
	}
}

// noteCommit puts a transaction into the audit record of the call, unless it changed nothing.
func (s *Service) noteCommit(ctx context.Context, tx *transaction, resp *musterv1.CommitResponse, err error) {
	if tx.dryRun {
		return
	}
	change := auth.Change{Group: s.groupID(tx.group), Revision: resp.GetRevision()}
	change.Routine = err == nil && tx.forward.GetCommit().GetManager() != "" && s.onlyEndpoints(ctx, change.Group, change.Revision)
	objects := objectList{}
	for _, c := range resp.GetChanges() {
		objects.add(c.GetResult(), c.GetKey)
	}
	change.Objects, change.NamedObjects = objects.texts(s.rolloutEventOf(ctx, tx, resp))
	if change.Objects != "" || err != nil {
		auth.NoteChange(ctx, change)
	}
}

// rolloutEventOf describes the start or abort of a rollout by a transaction; empty if there was none.
func (s *Service) rolloutEventOf(ctx context.Context, tx *transaction, resp *musterv1.CommitResponse) string {
	mayAbort := tx.forward.GetCommit().GetNow() || tx.forward.GetRollback() != nil || tx.during != 0
	if resp.GetRevision() <= tx.seen || resp.GetRollout() == 0 && !mayAbort {
		return ""
	}
	g, err := s.groupAt(ctx, tx.group, resp.GetRevision())
	if err != nil {
		return ""
	}
	info, _ := g.RevisionInfo(resp.GetRevision())
	switch r := info.GetRollout().GetRollout(); {
	case r == nil:
		return ""
	case resp.GetRollout() != 0:
		steps, _, _ := strings.Cut(r.GetPlan().GetText(), ";") // the options may have a webhook's URL
		if id := r.GetReplaces(); id != 0 {
			return fmt.Sprintf("replaced rollout %d by rollout %d with the plan %.100s", id, r.GetId(), steps)
		}
		return fmt.Sprintf("started rollout %d with the plan %.100s", r.GetId(), steps)
	case r.GetState() == musterv1.RolloutState_ROLLOUT_STATE_ABORTED:
		return fmt.Sprintf("aborted rollout %d: %.100s", r.GetId(), r.GetReason())
	}
	return ""
}

// onlyEndpoints reports whether a committed revision is known to have changed nothing but endpoints.
func (s *Service) onlyEndpoints(ctx context.Context, group string, revision uint64) bool {
	g, err := s.groupAt(ctx, group, revision)
	return err == nil && g.OnlyEndpoints(revision)
}

// groupAt returns a group once this server has a committed revision of it.
func (s *Service) groupAt(ctx context.Context, group string, revision uint64) (*state.Group, error) {
	g, err := s.groupOf(group)
	if err == nil && g.Revision() < revision { // a follower gets the leader's response before the log entry
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		return s.readGroup(ctx, group, false)
	}
	return g, err
}

// deletionOf returns the change that deletes a group.
func deletionOf(g *state.Group) auth.Change {
	objects := objectList{}
	for e := range g.View().Entries() {
		objects.add(musterv1.ChangeResult_CHANGE_RESULT_DELETED, func() *musterv1.ResourceKey { return display.Key(e.Resource) })
	}
	change := auth.Change{Group: g.ID(), Revision: g.Revision()}
	change.Objects, change.NamedObjects = objects.texts("")
	return change
}

// maxListed is how many objects of a kind of change a record names. The rest is counted.
const maxListed = 10

// objectList collects keys of objects by what happened to them.
type objectList map[musterv1.ChangeResult]*listedObjects

type listedObjects struct {
	keys []*musterv1.ResourceKey
	more int
}

// add asks for the key only if it is listed.
func (l objectList) add(result musterv1.ChangeResult, key func() *musterv1.ResourceKey) {
	of := l[result]
	if of == nil {
		of = &listedObjects{}
		l[result] = of
	}
	if len(of.keys) == maxListed {
		of.more++
		return
	}
	of.keys = append(of.keys, key())
}

// texts returns the list after an event, which may be empty: with ids, and with display names.
func (l objectList) texts(event string) (ids, names string) {
	return l.text(event, func(key *musterv1.ResourceKey) string { return resource.KeyFromProto(key).String() }), l.text(event, display.Title)
}

// text returns `EVENT; deleted route/a, route/b and 3 more; created service/c`.
func (l objectList) text(event string, title func(*musterv1.ResourceKey) string) string {
	var parts []string
	if event != "" {
		parts = append(parts, event)
	}
	for _, did := range []struct {
		result musterv1.ChangeResult
		word   string
	}{
		{musterv1.ChangeResult_CHANGE_RESULT_DELETED, "deleted "},
		{musterv1.ChangeResult_CHANGE_RESULT_CREATED, "created "},
		{musterv1.ChangeResult_CHANGE_RESULT_UPDATED, "updated "},
	} {
		if of := l[did.result]; of != nil {
			titles := make([]string, len(of.keys))
			for i, key := range of.keys {
				titles[i] = title(key)
			}
			part := did.word + strings.Join(titles, ", ")
			if of.more > 0 {
				part += fmt.Sprintf(" and %d more", of.more)
			}
			parts = append(parts, part)
		}
	}
	return strings.Join(parts, "; ")
}

// kindNames lists kinds of objects; none means all.
func kindNames(kinds []musterv1.Kind) string {
	if len(kinds) == 0 {
		return "all"
	}
	names := make([]string, len(kinds))
	for i, k := range kinds {
		names[i] = resource.KindName(k)
	}
	return strings.Join(names, ", ")
}
