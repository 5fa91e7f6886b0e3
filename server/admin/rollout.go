package admin

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/rollout"
)

// parsePlan refuses a webhook that no administrator has allowed, because the leader calls it.
func (s *Service) parsePlan(field, text string) (*musterv1.RolloutPlan, error) {
	plan, err := rollout.Parse(text)
	if err != nil {
		return nil, &state.InvalidError{Field: field, Reason: err.Error()}
	}
	if hook := plan.GetWebhook(); hook != "" {
		if err := s.checkWebhook(field, hook); err != nil {
			return nil, err
		}
	}
	return plan, nil
}

// checkDefaultPlan is parsePlan for a group's plan, which may be empty.
func (s *Service) checkDefaultPlan(plan string) (err error) {
	if plan != "" {
		_, err = s.parsePlan("group.rollout", plan)
	}
	return err
}

// GetRollout implements RolloutService.
func (s *Service) GetRollout(ctx context.Context, req *musterv1.GetRolloutRequest) (*musterv1.GetRolloutResponse, error) {
	leader, _, _ := s.cfg.Store.Leader()
	g, err := s.readGroup(ctx, req.GetGroup(), leader == "")
	if err != nil {
		return nil, toStatus(err)
	}
	r := rolloutOf(g, req.GetId())
	resp := &musterv1.GetRolloutResponse{Rollout: rollout.Shown(r)}
	if r != nil && leader != "" && s.cfg.RolloutProgress != nil {
		if p := s.cfg.RolloutProgress(ctx, g.ID()); p.GetId() == r.GetId() && p.GetStep() == r.GetStep() {
			resp.Progress = p
		}
	}
	nameRollout(g, resp)
	if r != nil && r == g.Rollout() {
		resp.Rollout.Owner = g.RolloutOwner() // nameRollout has made a copy
	}
	return resp, nil
}

// rolloutOf returns a running or ended rollout, with 0 the newest; nil if the history has none.
func rolloutOf(g *state.Group, id uint64) *musterv1.Rollout {
	if r := g.Rollout(); r != nil && (id == 0 || id == r.GetId()) {
		return r
	}
	for r := range g.EndedRollouts() {
		if id == 0 || id == r.GetId() {
			return r
		}
	}
	return nil
}

// briefRollout returns the running rollout without its lists; nil if there is none.
func briefRollout(g *state.Group) *musterv1.Rollout {
	r := proto.CloneOf(g.Rollout())
	if r != nil {
		r.Cohort, r.Staged, r.Members, r.Baseline = nil, nil, nil, nil
	}
	return r
}

// ChangeRollout implements RolloutService.
func (s *Service) ChangeRollout(ctx context.Context, req *musterv1.ChangeRolloutRequest) (*musterv1.ChangeRolloutResponse, error) {
	if err := s.checkApprover(ctx, req); err != nil {
		return nil, toStatus(err)
	}
	tx, err := changeRolloutOf(req)
	if err != nil {
		return nil, toStatus(err)
	}
	resp, err := s.write(ctx, tx)
	auth.NoteChange(ctx, auth.Change{Group: s.groupID(req.GetGroup()), Revision: resp.GetRevision(), Objects: describeAction(req.GetAction(), req.GetMessage())})
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.ChangeRolloutResponse{Revision: resp.GetRevision()}, nil
}

// TransitionRollout commits the leader's decision on a group's rollout, in the name of the servers. The reason
// may quote data planes, and is stored with the display names of objects.
func (s *Service) TransitionRollout(ctx context.Context, group string, t *musterv1.RolloutTransition, reason string) error {
	reason = printable(s.namesWith(group, nil).In(reason), state.MaxMessage)
	ctx, cancel := context.WithTimeout(auth.WithIdentity(ctx, auth.Identity{Name: secretsAuthor}), commitTimeout)
	defer cancel()
	resp, err := s.commit(ctx, &transaction{
		group: group, counted: true,
		command: func(*state.Group) (draft, error) {
			return draft{commit: &musterv1.CommitCommand{Message: reason, Rollout: t}}, nil
		},
	})
	if err == nil && s.cfg.Audit != nil {
		s.cfg.Audit(ctx, auth.Record{
			Call:   auth.Call{Caller: auth.Identity{Name: secretsAuthor}, Method: musterv1.RolloutService_ChangeRollout_FullMethodName},
			Change: &auth.Change{Group: group, Revision: resp.GetRevision(), Objects: describeAction(t.GetAction(), reason)},
		})
	}
	return err
}

func describeAction(action musterv1.RolloutAction, reason string) string {
	name := strings.ToLower(strings.TrimPrefix(action.String(), "ROLLOUT_ACTION_"))
	return strings.TrimSuffix(fmt.Sprintf("%s: %.300s", name, reason), ": ")
}
