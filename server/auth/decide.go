package auth

import (
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// decide refuses what the caller's role does not allow. req is nil when a stream begins.
//
// For a caller with a role for some groups, it also puts the id of the group into the request. If
// the caller may not see the group, that is an id that no group has: whatever the method does then,
// it does as for a missing group.
func (c *call) decide(req any) error {
	n, known := needs[c.record.Method]
	switch {
	case n.scope == public:
		return nil
	case c.keyErr != nil:
		return c.keyErr
	case !known:
		return status.Errorf(codes.PermissionDenied, "no role may call %s", c.record.Method)
	case req == nil && n.scope == inGroup:
		return nil // the first message decides
	}
	caller := c.record.Caller
	if c.held = caller.anywhere(); c.held == nil {
		refusal := caller.Name + " has no role: the servers' oidc_file grants none to this user or their groups"
		if caller.whyNone != "" {
			refusal += "; " + caller.whyNone
		}
		return denied(n.Action, refusal)
	}
	everywhere := caller.in(nil)
	if n.scope == inAll {
		c.held = everywhere
	}
	// This comes before the group is looked up, so that a refusal does not show whether it exists.
	if err := c.check(n, req); err != nil {
		return err
	}
	if n.scope != inGroup || c.record.Group == "" { // without a group the method lists what the caller sees, or refuses
		return nil
	}
	if role := Role(everywhere.GetRole()); everywhere == c.held || role.includes(RoleEditor) && role.includes(n.role()) {
		return c.checkOwner(n, req) // the group makes no other difference
	}
	if c.group = c.find(c.record.Group); c.group == nil {
		setGroup(req, noGroup)
		return nil
	}
	setGroup(req, c.group.GetId())
	if there := caller.in(c.group); there != c.held {
		c.held = there
		if err := c.check(n, req); err != nil {
			return err
		}
	}
	if why := reserved(req, c.group); why != "" {
		return denied(Action{Write, KindGroup}, why)
	}
	return c.checkOwner(n, req)
}

// authorizeMore decides about a later message of a stream.
func (c *call) authorizeMore(m any) error {
	if changes, _ := changesOf(m); len(changes) == 0 || c.hidden != "" {
		return nil
	}
	return c.check(needs[c.record.Method], m)
}

// check refuses a request that needs more than the caller holds, except the abort of the caller's own rollout.
func (c *call) check(n need, req any) error {
	if a, refused := n.refused(c.held, req); refused && !c.abortsOwn(req) {
		return denied(a, c.record.Caller.refusal(c.held, a, n.scope == inAll))
	}
	return nil
}

// The reasons of a refusal's ErrorInfo, whose metadata has the role that would do. Programs may
// depend on them.
const (
	ReasonRoleNeeded         = "ROLE_NEEDED"
	ReasonSecretsNotReadable = "SECRETS_NOT_READABLE"
)

func denied(a Action, why string) error {
	info := &errdetails.ErrorInfo{Domain: "muster", Reason: ReasonRoleNeeded, Metadata: map[string]string{"role": a.role().String()}}
	if a.Verb == Reveal {
		info.Reason = ReasonSecretsNotReadable
	}
	st := status.New(codes.PermissionDenied, why)
	if with, err := st.WithDetails(protoadapt.MessageV1Of(info)); err == nil {
		st = with
	}
	return st.Err()
}

// find returns a group by id or name, or nil if the caller may not see it or there is none.
func (c *call) find(idOrName string) *musterv1.Group {
	if c.cfg.Store == nil {
		c.hidden = idOrName
		return nil
	}
	for fresh := false; ; fresh = true {
		group, found := c.cfg.Store.State().Group(idOrName)
		if found && c.record.Caller.in(group.Meta()) != nil {
			return group.Meta()
		}
		if fresh {
			c.hidden = idOrName
			return nil
		}
		// Another server may have created it, or changed its labels, a moment ago. If that cannot be
		// asked, this server's state decides.
		_ = c.cfg.Store.ReadIndex(c.ctx)
	}
}

// noGroup is the id and name of no group: they hold no control characters.
const noGroup = "\x7f"

// unhide puts the name that the caller gave into an error about the group that does not exist.
func (c *call) unhide(err error) error {
	if err == nil || c.hidden == "" {
		return err
	}
	st := proto.CloneOf(status.Convert(err).Proto())
	st.Message = strings.ReplaceAll(st.GetMessage(), strconv.Quote(noGroup), strconv.Quote(c.hidden))
	for i, detail := range st.GetDetails() {
		info := &errdetails.ErrorInfo{}
		if detail.UnmarshalTo(info) != nil {
			continue
		}
		for name, value := range info.GetMetadata() {
			if value == noGroup {
				info.Metadata[name] = c.hidden
			}
		}
		_ = st.Details[i].MarshalFrom(info) // it came from such a message
	}
	return status.FromProto(st).Err()
}

// setGroup replaces the group that a request names.
func setGroup(request any, id string) {
	switch r := request.(type) {
	case *musterv1.UpdateGroupRequest:
		r.Group.Id = id
	case *musterv1.CommitInPartsRequest:
		r.Part.Group = id
	case proto.Message:
		m := r.ProtoReflect()
		m.Set(m.Descriptor().Fields().ByName("group"), protoreflect.ValueOfString(id))
	}
}
