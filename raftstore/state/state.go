package state

import (
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/radix"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// State is the whole store at one log index.
type State struct {
	epoch, index, term uint64
	// stale is set only in backups; see Stale.
	stale     bool
	clusterID string
	release   release.Number
	// groups holds the groups by id, names their ids by name, and prefixes
	// their ids by `<control_plane_key_prefix>/`.
	groups   *radix.Tree[*Group]
	names    *radix.Tree[string]
	prefixes *radix.Tree[string]
	// tombstones remembers the last revision of deleted groups, so that a group
	// made again under the same id never goes back in revision.
	tombstones *radix.Tree[uint64]
	apiKeys    *radix.Tree[*musterv1.ApiKey] // by SHA-256
	acme       *radix.Tree[*musterv1.AcmeRecord]
	audit      auditLog
	joining    joining
	requests   requests
}

// WasDeleted reports whether a group with an id has been deleted, and none has the id now.
func (s *State) WasDeleted(id string) bool {
	_, deleted := s.tombstones.Get([]byte(id))
	_, exists := s.groups.Get([]byte(id))
	return deleted && !exists
}

// maxVersion bounds epochs and revisions from outside, so that counting up never overflows.
const maxVersion = 1 << 62

// Result is the result of a command. On an error the state did not change.
type Result struct {
	// Group describes the group after the command; a deleted group as it was before.
	Group *musterv1.Group
	// Commit is a transaction's answer, without bodies.
	Commit *musterv1.CommitResponse
	// Err is nil, *NotFoundError, *ExistsError, *RevisionConflict, *InvalidError,
	// *TrimmedError, *RolloutError, resource.Problems or ErrGroupNotEmpty.
	Err error
	// Replayed says that request_id was known and this is the first answer.
	Replayed bool
	// EndsWayBack says that the command is the first in the log that the previous release cannot read.
	EndsWayBack bool
}

// New returns the empty store at epoch 1.
func New() *State {
	return &State{
		epoch:      1,
		release:    release.Previous,
		groups:     radix.New[*Group](),
		names:      radix.New[string](),
		prefixes:   radix.New[string](),
		tombstones: radix.New[uint64](),
		apiKeys:    radix.New[*musterv1.ApiKey](),
		acme:       radix.New[*musterv1.AcmeRecord](),
		audit:      newAuditLog(),
		joining:    joining{tokens: radix.New[*musterv1.JoinToken]()},
		requests:   newRequests(),
	}
}

// Epoch is the store's epoch, from 1 up. It rises on restore and recovery.
func (s *State) Epoch() uint64 { return s.epoch }

// Index is the index of the last log entry that the state reflects.
func (s *State) Index() uint64 { return s.index }

// Term is the term of the log entry at Index.
func (s *State) Term() uint64 { return s.term }

// At returns the same state, marked as reflecting the log up to index.
func (s *State) At(index, term uint64) *State {
	next := *s
	next.index, next.term = index, term
	return &next
}

// Stale reports whether the state is that of a backup that was saved without asking a quorum.
func (s *State) Stale() bool { return s.stale }

// WithStale returns the state with or without the mark that Stale reports.
func (s *State) WithStale(stale bool) *State {
	next := *s
	next.stale = stale
	return &next
}

// ClusterID is the random ID of the cluster. It is empty until the first group is created, raised or restored, and in backups.
func (s *State) ClusterID() string { return s.clusterID }

// WithClusterID returns the state with another ID, or without one.
func (s *State) WithClusterID(id string) *State {
	next := *s
	next.clusterID = id
	return &next
}

// Release returns the release that a server needs for the state and its log: [release.Previous] until an entry has needed more.
func (s *State) Release() release.Number { return s.release }

// Needing returns the state with a release of at least n.
func (s *State) Needing(n release.Number) *State {
	if n <= s.release {
		return s
	}
	next := *s
	next.release = n
	return &next
}

// WithEpoch returns the state at a higher epoch; the state itself when epoch
// is not higher.
func (s *State) WithEpoch(epoch uint64) *State {
	if epoch <= s.epoch {
		return s
	}
	next := *s
	next.epoch = epoch
	groups := s.groups.Txn()
	for g := range s.Groups() {
		raised := *g
		raised.meta = proto.CloneOf(g.meta)
		raised.meta.Epoch = epoch
		groups.Insert([]byte(g.ID()), &raised)
	}
	next.groups = groups.Commit()
	return &next
}

// Group finds a group by id or, failing that, by name.
func (s *State) Group(idOrName string) (*Group, bool) {
	if g, found := s.groups.Get([]byte(idOrName)); found {
		return g, true
	}
	id, found := s.names.Get([]byte(idOrName))
	if !found {
		return nil, false
	}
	return s.groups.Get([]byte(id))
}

// HasGroups reports whether there is a group.
func (s *State) HasGroups() bool { return s.groups.Len() > 0 }

// Groups yields all groups by id.
func (s *State) Groups() iter.Seq[*Group] {
	return func(yield func(*Group) bool) {
		s.groups.Root().Walk(func(_ []byte, g *Group) bool { return !yield(g) })
	}
}

// ChangedGroups yields, by id, the groups that differ from those of another state, with nil for one that s lacks. A nil
// state has no groups. If one state was derived from the other, it costs O(changed groups).
func (s *State) ChangedGroups(since *State) iter.Seq2[string, *Group] {
	from := radix.New[*Group]()
	if since != nil {
		from = since.groups
	}
	return func(yield func(string, *Group) bool) {
		for id := range radix.Changes(from.Root(), s.groups.Root()) {
			if g, _ := s.groups.Get(id); !yield(string(id), g) {
				return
			}
		}
	}
}

// Lookup resolves a full path, `<control_plane_key_prefix>/<kind>/<id>`.
func (s *State) Lookup(path string) (*Group, *Entry, bool) {
	prefix, id, found := s.prefixes.Root().LongestPrefix([]byte(path))
	if !found {
		return nil, nil, false
	}
	key, err := resource.ParseKey(path[len(prefix):])
	if err != nil || key.String() != path[len(prefix):] {
		return nil, nil, false
	}
	g, _ := s.groups.Get([]byte(id))
	e, found := g.View().Get(key)
	return g, e, found
}

// Path returns the path of a resource of the group in the store.
func (g *Group) Path(key resource.Key) string {
	return g.meta.GetControlPlaneKeyPrefix() + "/" + key.String()
}

// Apply returns the state after a command. It is deterministic: author and
// time come with the command.
func (s *State) Apply(cmd *musterv1.Command) (*State, Result) {
	return s.Take(proto.CloneOf(cmd))
}

// Take is Apply without a copy: the resources in the command become part of the state, so the
// caller must not use it afterwards.
func (s *State) Take(cmd *musterv1.Command) (*State, Result) {
	key, err := requestKey(cmd)
	if err != nil {
		return s, Result{Err: err}
	}
	if first, known := s.requests.get(key); known {
		first.Replayed = true
		return s, first
	}
	next, result := s.apply(cmd)
	if result.Err != nil {
		return s, result
	}
	if id := cmd.GetClusterId(); id != "" && s.clusterID == "" {
		next = next.WithClusterID(id)
	}
	result.Group = Masked(result.Group) // it is remembered, and would outlast the webhook
	if key != "" {
		if next == s {
			copied := *s
			next = &copied
		}
		next.requests = next.requests.remember(key, result)
	}
	return next, result
}

func (s *State) apply(cmd *musterv1.Command) (*State, Result) {
	switch c := cmd.GetCommand().(type) {
	case *musterv1.Command_CreateGroup:
		return s.createFromTemplates(cmd)
	case *musterv1.Command_UpdateGroup:
		return s.changeGroup(c.UpdateGroup, GroupFields(), cmd.GetTime())
	case *musterv1.Command_ChangeGroup:
		return s.changeGroupIfUnchanged(c.ChangeGroup, cmd.GetTime())
	case *musterv1.Command_SetQuota:
		return s.setQuota(c.SetQuota)
	case *musterv1.Command_DeleteGroup:
		return s.deleteGroup(c.DeleteGroup)
	case *musterv1.Command_Commit:
		return s.commit(c.Commit, cmd)
	case *musterv1.Command_RaiseEpoch:
		if c.RaiseEpoch.GetAtLeast() > maxVersion {
			return s, Result{Err: &InvalidError{"at_least", "is too large for an epoch"}}
		}
		return s.WithEpoch(max(s.epoch+1, c.RaiseEpoch.GetAtLeast())), Result{}
	case *musterv1.Command_ChangeApiKeys:
		return s.changeAPIKeys(c.ChangeApiKeys, cmd)
	case *musterv1.Command_AddAudit:
		return s.addAudit(c.AddAudit, cmd.GetTime().AsTime()), Result{}
	case *musterv1.Command_RevokeCertificates:
		return s.revoke(c.RevokeCertificates, cmd)
	case *musterv1.Command_Readmit:
		return s.readmit(c.Readmit, cmd.GetTime().AsTime())
	case *musterv1.Command_ChangeJoining:
		return s.changeJoining(c.ChangeJoining, cmd)
	case *musterv1.Command_ChangeAcme:
		return s.changeACME(c.ChangeAcme)
	case nil:
		if cmd.GetClusterId() != "" {
			return s, Result{}
		}
	}
	return s, Result{Err: &InvalidError{"command", "is missing or unknown"}}
}

func (s *State) commit(c *musterv1.CommitCommand, cmd *musterv1.Command) (*State, Result) {
	g, found := s.groups.Get([]byte(c.GetGroup()))
	if !found {
		return s, Result{Err: &NotFoundError{Group: c.GetGroup()}}
	}
	tx, err := g.evaluate(c, cmd.GetAuthor(), cmd.GetTime())
	if err != nil {
		return s, Result{Err: err}
	}
	after := tx.commit(g, c, cmd.GetTime())
	next := s
	if after != g {
		next = s.withGroup(after)
	}
	answer := &musterv1.CommitResponse{Revision: after.Revision(), Epoch: s.epoch, Changes: tx.answer(false), Rollout: tx.started()}
	return next, Result{Group: after.meta, Commit: answer}
}

func (s *State) withGroup(g *Group) *State {
	next := *s
	next.groups, _, _ = s.groups.Insert([]byte(g.ID()), g)
	return &next
}
