package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/manual"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/internal/rollout"
)

// CreateGroup implements AdminService.
func (s *Service) CreateGroup(ctx context.Context, req *musterv1.CreateGroupRequest) (*musterv1.CreateGroupResponse, error) {
	if req.GetGroup().GetId() == "" && req.GetGroup().GetName() == "" {
		return nil, toStatus(requiredField("group.name"))
	}
	if err := checkGroupName(req.GetGroup()); err != nil {
		return nil, toStatus(err)
	}
	if l := req.GetGroup().GetLevel(); l != 0 && l != state.GroupLevel {
		return nil, toStatus(&state.InvalidError{Field: "group.level", Reason: "is set by the server: leave it out"})
	}
	g := proto.CloneOf(req.GetGroup())
	g.ChangedAt, g.RequestedAt, g.DataPlanes, g.Quota, g.ManagedBy = nil, nil, nil, nil, nil
	g.Rollout, g.Level, g.UpgradedTo = defaultPlan(g.GetRollout()), state.GroupLevel, 0
	state.NormalizeGroup(g)
	if err := s.checkKeysOfEarlier(ctx, g.GetId()); err != nil {
		return nil, toStatus(err)
	}
	if err := s.checkDefaultPlan(g.GetRollout()); err != nil {
		return nil, toStatus(err)
	}
	var generated, objects string
	if g.GetNotifications() != nil {
		var err error
		if generated, err = s.prepareNotifications(g); err != nil {
			return nil, toStatus(err)
		}
		objects = "fields " + state.FieldNotifications
	}
	for attempt := 1; ; attempt++ {
		cmd, warnings, err := s.creationOf(ctx, proto.CloneOf(g), req.GetRequestId())
		if err != nil {
			return nil, toStatus(err)
		}
		res, err := s.apply(ctx, cmd)
		if _, changed := errors.AsType[*state.RevisionConflict](err); changed {
			if attempt < creationAttempts {
				continue
			}
			err = fmt.Errorf("%w: group %q was not created, because its templates keep changing; try again", raftstore.ErrRefused, g.GetId())
		}
		for _, c := range cmd.GetTemplateCopies() {
			objects = strings.TrimPrefix(objects+"; "+c.GetCommit().GetMessage(), "; ")
		}
		auth.NoteChange(ctx, auth.Change{Group: g.GetId(), Objects: objects})
		if err != nil {
			return nil, toStatus(underGroup(err))
		}
		return &musterv1.CreateGroupResponse{Group: written(res, generated), Warnings: append(warnings, s.planWarnings(ctx, res.Group)...)}, nil
	}
}

// creationAttempts bounds the creations of a group that changes of its templates overtake.
const creationAttempts = 20

// creationOf returns the command that creates a group with the objects of its templates.
func (s *Service) creationOf(ctx context.Context, g *musterv1.Group, requestID string) (*musterv1.Command, []*musterv1.Warning, error) {
	st, err := s.read(ctx, false)
	if err != nil {
		return nil, nil, err
	}
	// The state machine refuses a tie or an existing group too, and first looks whether the request is a repetition.
	templates, _ := st.Templates().For(g)
	if _, exists := st.Group(g.GetId()); exists {
		templates = nil
	}
	g.UpgradedTo = s.markOfNewGroup(ctx, st)
	cmd := s.command(ctx, requestID)
	cmd.Command = &musterv1.Command_CreateGroup{CreateGroup: g}
	warnings, err := s.copyTemplates(ctx, st, cmd, templates)
	return cmd, warnings, err
}

// CheckGroup returns a *state.InvalidError for a field of a new group that no cluster would accept, or nil.
func CheckGroup(g *musterv1.Group) error {
	if _, err := state.New().PreviewGroup(g); err != nil {
		return err
	}
	if plan := defaultPlan(g.GetRollout()); plan != "" {
		if _, err := rollout.Parse(plan); err != nil {
			return &state.InvalidError{Field: state.FieldRollout, Reason: err.Error()}
		}
	}
	return nil
}

// GetGroup implements AdminService.
func (s *Service) GetGroup(ctx context.Context, req *musterv1.GetGroupRequest) (*musterv1.GetGroupResponse, error) {
	g, err := s.readGroup(ctx, req.GetGroup(), req.GetStale())
	if err != nil {
		return nil, toStatus(err)
	}
	return &musterv1.GetGroupResponse{Group: s.described(g)}, nil
}

// ListGroups implements AdminService.
func (s *Service) ListGroups(ctx context.Context, req *musterv1.ListGroupsRequest) (*musterv1.ListGroupsResponse, error) {
	st, err := s.read(ctx, req.GetStale())
	if err != nil {
		return nil, toStatus(err)
	}
	groups, next, total, err := pageOfGroups(ctx, st, req)
	if err != nil {
		return nil, toStatus(err)
	}
	resp := &musterv1.ListGroupsResponse{NextPageToken: next, Total: total}
	for _, g := range groups {
		resp.Groups = append(resp.Groups, s.described(g))
	}
	return resp, nil
}

// shown returns a copy of a stored group for a response: masked, and with its level, which is not stored while it is 2.
func shown(g *musterv1.Group) *musterv1.Group {
	g = proto.CloneOf(state.Masked(g))
	g.Level = max(g.GetLevel(), 2)
	return g
}

// described returns a group's metadata, with the number of its data planes and the time of
// its last change.
func (s *Service) described(g *state.Group) *musterv1.Group {
	meta := shown(g.Meta())
	meta.DataPlanes = proto.Uint32(uint32(s.cfg.Fleet.Live(g.ID())))
	if info, ok := g.RevisionInfo(g.Revision()); ok {
		meta.ChangedAt = info.GetCommittedAt()
	}
	return meta
}

var errGroupChanged = errors.New("its settings were changed after they were read; read them again")

// UpdateGroup implements AdminService.
func (s *Service) UpdateGroup(ctx context.Context, req *musterv1.UpdateGroupRequest) (*musterv1.UpdateGroupResponse, error) {
	if req.GetGroup().GetId() == "" {
		return nil, toStatus(requiredField("group.id"))
	}
	fields, err := changedFields(req.GetUpdateMask())
	if err == nil {
		err = s.checkTemplateUpdate(ctx, req.GetGroup())
	}
	if err == nil && slices.Contains(fields, "name") {
		err = checkGroupName(req.GetGroup())
	}
	if err == nil && slices.Contains(fields, state.FieldRollout) {
		err = s.checkDefaultPlan(defaultPlan(req.GetGroup().GetRollout()))
	}
	if err != nil {
		return nil, toStatus(err)
	}
	// The command has the immutable fields, too: the state machine refuses changes of them.
	cmd := s.command(ctx, req.GetRequestId())
	g := proto.CloneOf(req.GetGroup())
	g.Id, g.Rollout, g.UpgradedTo = s.groupID(g.GetId()), defaultPlan(g.GetRollout()), 0
	var generated string
	if !slices.Contains(fields, state.FieldNotifications) {
		g.Notifications = nil // no unused secret in the log
	} else if generated, err = s.prepareNotifications(g); err != nil {
		return nil, toStatus(err)
	}
	if caller, _ := auth.FromContext(ctx); !caller.Allows(auth.Action{Verb: auth.Write, Kind: auth.KindGroup}, nil) {
		if err := s.countChange(g.GetId()); err != nil { // this, too, is an entry in everybody's log
			return nil, toStatus(err)
		}
	}
	cmd.Command = &musterv1.Command_ChangeGroup{ChangeGroup: &musterv1.ChangeGroupCommand{
		Group: g, Fields: fields, ExpectedUpdatedAt: req.GetExpectedUpdatedAt(),
	}}
	res, err := s.apply(ctx, cmd)
	auth.NoteChange(ctx, auth.Change{Group: g.GetId(), Objects: "fields " + strings.Join(fields, ", ")})
	if _, changed := errors.AsType[*state.RevisionConflict](err); changed {
		err = fmt.Errorf("group %q: %w", g.GetId(), errGroupChanged)
	}
	if err != nil {
		return nil, toStatus(underGroup(err))
	}
	resp := &musterv1.UpdateGroupResponse{Group: written(res, generated)}
	if slices.Contains(fields, state.FieldRollout) {
		resp.Warnings = s.planWarnings(ctx, res.Group)
	}
	return resp, nil
}

// checkGroupName refuses names that look like others. The state machine accepts them, as
// an old log may have one.
func checkGroupName(g *musterv1.Group) error {
	if !strings.ContainsFunc(g.GetName(), resource.IsBidiControl) {
		return nil
	}
	return &invalidError{[]violation{{
		field: "group.name", code: resource.CodeInvalid,
		message: "contains a bidirectional control character", hint: "remove it: it can make the name look like a different one",
	}}}
}

// changedFields checks an update mask. An empty one means all fields that may change.
func changedFields(mask []string) ([]string, error) {
	names := state.GroupFields()
	if len(mask) == 0 {
		return names, nil
	}
	names = append(names, state.FieldManagedBy, state.FieldMinDataPlanes, state.FieldRollout, state.FieldNotifications)
	var vs []violation
	for i, name := range mask {
		if name == "level" {
			vs = append(vs, violation{
				field: fmt.Sprintf("update_mask[%d]", i), code: resource.CodeUnknown, message: `"level" is set by the server`,
				hint: "raise the group at a server of 0.7, or accept the upgrade; see " + manual.URL("docs/operate/upgrade.md#the-upgrade-check"),
			})
		} else if !slices.Contains(names, name) {
			vs = append(vs, violation{
				field: fmt.Sprintf("update_mask[%d]", i), code: resource.CodeUnknown,
				message: fmt.Sprintf("%q is not a field that can be updated", name),
				hint:    fmt.Sprintf("one of %v", names),
			})
		}
	}
	if len(vs) > 0 {
		return nil, &invalidError{vs}
	}
	return mask, nil
}

// underGroup adds `group.` to the field of an error.
func underGroup(err error) error {
	field, ok := err.(*state.InvalidError)
	if !ok || field.Field == "request_id" {
		return err
	}
	return &invalidError{[]violation{{field: "group." + field.Field, code: resource.CodeInvalid, message: field.Reason}}}
}
