package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/display"
	"github.com/musterhq/muster/internal/level"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/compile"
)

// maxPreviewed bounds each list in a preview.
const maxPreviewed = 10_000

// previewTimeout is for callers without a deadline. A preview compiles the whole group two or three times.
const previewTimeout = time.Minute

// levelService implements LevelService.
type levelService struct {
	musterv1.UnimplementedLevelServiceServer
	s *Service
}

// PreviewLevel implements LevelService.
func (l levelService) PreviewLevel(ctx context.Context, req *musterv1.PreviewLevelRequest) (*musterv1.PreviewLevelResponse, error) {
	ctx, cancel := withDeadline(ctx, previewTimeout)
	defer cancel()
	resp, err := l.s.previewLevel(ctx, req)
	return resp, toStatus(err)
}

func (s *Service) previewLevel(ctx context.Context, req *musterv1.PreviewLevelRequest) (*musterv1.PreviewLevelResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), false)
	if err != nil {
		return nil, err
	}
	from, to := g.View().Level(), level.Level(req.GetLevel())
	if err := checkLevelRange(to); err != nil {
		return nil, err
	}
	resp := &musterv1.PreviewLevelResponse{Group: g.ID(), Revision: g.Revision(), FromLevel: uint32(from), ToLevel: uint32(to)}
	if from == to {
		return resp, nil
	}
	change, after, err := s.compareLevels(ctx, g.Candidate(), to)
	if err != nil {
		return nil, err
	}
	names := namesOf(g)
	resp.Features = previewedFeatures(from, to, change.Effects, names)
	for _, p := range withoutSecrets(after, change.Faults[:min(len(change.Faults), maxPreviewed)]) {
		v := violationAt(p.Object.String(), p)
		resp.Faults = append(resp.Faults, namedWarning(names, &musterv1.Warning{Field: v.field, Message: v.message, Hint: v.hint}))
	}
	resp.Refusals, err = s.levelRefusals(ctx, g, req)
	return resp, err
}

// compareLevels compiles a group without a rollout at its own level and at another, and also returns its view at the other level.
// It counts as a dry run, so that a group's callers together use one core.
func (s *Service) compareLevels(ctx context.Context, g *state.Group, to level.Level) (compile.LevelChange, state.View, error) {
	turn, _, err := s.dryRuns.begin(ctx, g.ID())
	if err != nil {
		return compile.LevelChange{}, state.View{}, err
	}
	defer turn.end()
	outcome, err := state.Preview(g, &musterv1.CommitCommand{Group: g.ID(), Level: uint32(to)}, "", g.Meta().GetUpdatedAt())
	if err != nil {
		return compile.LevelChange{}, state.View{}, err
	}
	change, err := compile.CompareLevels(ctx, g.View(), outcome.Group.View())
	return change, outcome.Group.View(), err
}

// previewedFeatures returns the features between two levels, each with its effects.
func previewedFeatures(from, to level.Level, effects level.Effects, names display.Namer) (features []*musterv1.LevelFeature) {
	classes := map[level.Class]musterv1.FeatureClass{
		level.Checked:  musterv1.FeatureClass_FEATURE_CLASS_CHECKED,
		level.General:  musterv1.FeatureClass_FEATURE_CLASS_GENERAL,
		level.Additive: musterv1.FeatureClass_FEATURE_CLASS_ADDITIVE,
	}
	byFeature := map[level.Feature][]level.Effect{}
	for e := range effects {
		byFeature[e.Feature] = append(byFeature[e.Feature], e)
	}
	for _, d := range level.Between(from, to) {
		found := byFeature[d.Feature]
		f := &musterv1.LevelFeature{
			Name: d.Name, Level: uint32(d.Feature.Level()), Class: classes[d.Feature.Class()], Description: d.Text, TotalAffected: uint32(len(found)),
		}
		if to > from {
			f.Remedy = d.Remedy
		}
		slices.SortFunc(found, func(a, b level.Effect) int {
			return cmp.Or(cmp.Compare(a.Object.Kind, b.Object.Kind), strings.Compare(a.Object.ID, b.Object.ID), strings.Compare(a.Field, b.Field))
		})
		for _, e := range found[:min(len(found), maxPreviewed)] {
			f.Affected = append(f.Affected, &musterv1.AffectedField{Object: names.Key(e.Object), Field: e.Field})
		}
		features = append(features, f)
	}
	return features
}

// levelRefusals runs the checks of setLevel without its write, and returns what they refuse.
func (s *Service) levelRefusals(ctx context.Context, g *state.Group, req *musterv1.PreviewLevelRequest) (refusals []*musterv1.Warning, _ error) {
	update := &musterv1.UpdateGroupRequest{Group: &musterv1.Group{Id: g.ID(), Level: req.GetLevel()}, Force: req.GetForce()}
	tx, names := levelTransaction(ctx, update), namesOf(g)
	tx.dryRun = true
	_, ofObjects := s.write(ctx, tx)
	for _, err := range []error{toStatus(s.checkLevelChange(ctx, g, update)), ofObjects} {
		switch st := status.Convert(err); st.Code() {
		case codes.OK:
		case codes.InvalidArgument, codes.FailedPrecondition:
			for _, w := range warningsIn(st) {
				refusals = append(refusals, namedWarning(names, w))
			}
		default:
			return nil, err
		}
	}
	return refusals, nil
}

// warningsIn returns the violations of a status, or else its message.
func warningsIn(st *status.Status) (warnings []*musterv1.Warning) {
	for _, detail := range st.Details() {
		bad, _ := detail.(*errdetails.BadRequest)
		for _, v := range bad.GetFieldViolations() {
			warnings = append(warnings, &musterv1.Warning{Field: v.GetField(), Message: v.GetDescription(), Hint: v.GetLocalizedMessage().GetMessage()})
		}
	}
	if len(warnings) == 0 {
		return []*musterv1.Warning{{Message: st.Message()}}
	}
	return warnings
}
