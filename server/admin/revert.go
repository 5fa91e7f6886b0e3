package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/rollback"
)

// revertService implements RevertService.
type revertService struct {
	musterv1.UnimplementedRevertServiceServer
	s *Service
}

// Revert implements RevertService.
func (r revertService) Revert(ctx context.Context, req *musterv1.RevertRequest) (*musterv1.RevertResponse, error) {
	if err := r.s.checkAborter(ctx, req); err != nil {
		return nil, toStatus(err)
	}
	if err := r.s.checkRawRestorer(ctx, req.GetGroup(), req.GetOwner(), func(g *state.Group) []state.Change {
		commit, _, _ := rollback.Revert(g, req.GetRevision(), nil, r.s.cfg.Now()) // the evaluation reports a refusal
		if len(commit.GetChanges()) == 0 {
			return nil
		}
		after, _ := state.Preview(g, commit, "", nil)
		return after.Changes
	}); err != nil {
		return nil, toStatus(err)
	}
	tx := r.s.revertOf(ctx, req)
	resp, err := r.s.write(ctx, tx)
	r.s.noteCommit(ctx, tx, resp, err)
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.RevertResponse{Commit: resp}, nil
}

// checkAborter applies mayAbort to a revert that aborts a rollout. The leader does not know the caller's rules.
func (s *Service) checkAborter(ctx context.Context, req *musterv1.RevertRequest) error {
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return err
	}
	if n := req.GetRevision(); n > g.Revision() { // it could start a rollout before the leader gets the request
		return &state.InvalidError{Field: "revision", Reason: fmt.Sprintf("revision %d does not exist yet", n)}
	}
	if caller, known := auth.FromContext(ctx); known && rollback.Aborts(g, req.GetRevision()) {
		return s.mayAbort(caller, g)
	}
	return nil
}

// mayAbort lets a caller with rules for some kinds abort only their own rollout, as ChangeRollout does.
func (s *Service) mayAbort(caller auth.Identity, g *state.Group) error {
	may := func(verb string) bool { return caller.Allows(auth.Action{Verb: verb, Kind: auth.KindAny}, g.Meta()) }
	if (may(auth.Write) && may(auth.Delete)) || auth.IsRolloutAuthor(s.cfg.Store.State(), g.Rollout(), caller.Name, s.cfg.Now()) {
		return nil
	}
	return &state.RolloutError{Group: g.ID(), Reason: fmt.Sprintf("rollout %d is still running, and only its author or an editor can abort it", g.Rollout().GetId())}
}

func (s *Service) revertOf(ctx context.Context, req *musterv1.RevertRequest) *transaction {
	tx := &transaction{
		group: req.GetGroup(), requestID: req.GetRequestId(), dryRun: req.GetDryRun(), owner: req.GetOwner(), editsAll: editsAllGroups(ctx),
		forward: &musterv1.WriteRequest{Write: &musterv1.WriteRequest_Revert{Revert: req}},
	}
	tx.command = func(g *state.Group) (draft, error) {
		if err := checkManager(g.Meta(), ""); err != nil && !req.GetDryRun() && !tx.enforces() {
			return draft{}, err
		}
		commit, warnings, err := rollback.Revert(g, req.GetRevision(), tx.secrets, s.cfg.Now())
		if _, refused := errors.AsType[*rollback.RevertError](err); refused {
			err = cmp.Or(s.needsSecrets(g, commit), fmt.Errorf("%w: %w", raftstore.ErrRefused, err))
		}
		if err != nil {
			return draft{}, err
		}
		commit.Message = cmp.Or(req.GetMessage(), fmt.Sprintf("revert r%d", req.GetRevision()))
		d := draft{commit: commit, warnings: asWarnings(warnings, nil), restores: req.GetRevision() - 1}
		if err := s.fillModules(tx, &d, g.ID(), g.View()); err != nil {
			return draft{}, err
		}
		return d, checkListed(g, commit, req.GetChanges())
	}
	return tx
}

// needsSecrets returns [unknownSecrets] if a command, which may be nil, restores references that the group cannot resolve. Their values
// can lift the refusal of a revert: an expired certificate is not restored, so the object may be as it should be.
func (s *Service) needsSecrets(g *state.Group, commit *musterv1.CommitCommand) error {
	if commit == nil {
		return nil
	}
	after, _ := state.Preview(g, commit, "", nil) // an invalid command has no changes
	_, err := s.checkSecrets(after.Group, after.Changes, false)
	return err
}

// checkListed refuses a command that does more than the listed changes, by which the caller was authorized. Without a list, the caller
// may make any change.
func checkListed(g *state.Group, commit *musterv1.CommitCommand, listed []*musterv1.ResourceChange) error {
	if len(listed) == 0 {
		return nil
	}
	results := map[resource.Key]musterv1.ChangeResult{}
	for _, c := range listed {
		results[resource.KeyFromProto(c.GetKey())] = c.GetResult()
	}
	after, _ := state.Preview(g, commit, "", nil) // the evaluation reports an error
	for _, c := range after.Changes {
		if result := c.Result(); result != results[c.Key] && result != musterv1.ChangeResult_CHANGE_RESULT_UNCHANGED {
			return fmt.Errorf("%w: the revert would change %s in a way that the request does not list; repeat the dry run", raftstore.ErrRefused, c.Key)
		}
	}
	return nil
}

// changePath matches the start of a path in a command's changes.
var changePath = regexp.MustCompile(`^changes\[(\d+)\]\.(delete|put(\.[a-z_]+)?)`)

// useKeyPaths makes the paths of the warnings and of an error begin with keys, for the command's changes that the caller did not write.
func (e *evaluation) useKeyPaths(err error) {
	changes, written := e.commit.GetChanges(), len(e.tx.forward.GetCommit().GetChanges())
	if len(changes) <= written {
		return
	}
	byKey := func(field *string) {
		if m := changePath.FindStringSubmatch(*field); m != nil {
			if i, _ := strconv.Atoi(m[1]); i >= written && i < len(changes) {
				*field = plan.Key(changes[i]).String() + (*field)[len(m[0]):]
			}
		}
	}
	for _, w := range e.warnings {
		byKey(&w.Field)
	}
	if invalid, ok := errors.AsType[*invalidError](err); ok {
		for i := range invalid.violations {
			byKey(&invalid.violations[i].field)
		}
	}
}
