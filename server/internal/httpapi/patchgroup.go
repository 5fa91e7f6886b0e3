package httpapi

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// fixedGroupFields are the fields of a group that a PATCH cannot change, but may have because a read returned them.
var fixedGroupFields = []string{
	"type", "control_plane_key_prefix", "template", "quota",
	"created_at", "requested_at", "updated_at", "changed_at", "revision", "epoch", "resources", "data_planes", "key_shards", "level", "upgraded_to",
}

// completePatch makes a PATCH of a group change the fields that its body has, unless it has a mask: an empty mask
// would clear the others. The body may be a whole group as it was read. group is the ID or name in the path.
func completePatch(ctx context.Context, admin musterv1.AdminServiceClient, r *musterv1.UpdateGroupRequest, group string, body []byte) error {
	sent, masked := r.GetGroup(), len(r.GetUpdateMask()) > 0
	var fixed []string
	if masked {
		r.UpdateMask = strings.Split(strings.Join(r.GetUpdateMask(), ","), ",")
	} else {
		var members map[string]json.RawMessage
		_ = json.Unmarshal(body, &members) // it is an object or empty
		for _, member := range slices.Sorted(maps.Keys(members)) {
			if name := string(fieldNamed(sent.ProtoReflect().Descriptor(), member).Name()); slices.Contains(fixedGroupFields, name) {
				fixed = append(fixed, name)
			} else if name != "id" {
				r.UpdateMask = append(r.UpdateMask, name)
			}
		}
	}
	if len(fixed) > 0 || sent.GetId() != group || r.GetExpectedUpdatedAt() != nil {
		resp, err := admin.GetGroup(ctx, &musterv1.GetGroupRequest{Group: group})
		if err != nil {
			return err
		}
		now := resp.GetGroup()
		if sent.GetId() != group && sent.GetId() != now.GetId() {
			return invalid("group.id", "is not that of the group in the path")
		}
		if err := checkFixed(fixed, sent, now); err != nil {
			return err
		}
		if sameTime(r.GetExpectedUpdatedAt(), now.GetUpdatedAt()) {
			r.ExpectedUpdatedAt = now.GetUpdatedAt()
		}
	}
	if len(r.GetUpdateMask()) == 0 {
		return invalid("", "the body has no field to change")
	}
	return nil
}

func unchanged(name string, sent, now *musterv1.Group) bool {
	f := sent.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(name))
	return sent.ProtoReflect().Get(f).Equal(now.ProtoReflect().Get(f))
}

// checkFixed refuses a value that no read of the group can have returned. Some have moved on since the read.
func checkFixed(names []string, sent, now *musterv1.Group) error {
	wasRead := sent.GetCreatedAt() != nil
	for _, name := range names {
		ok, problem := unchanged(name, sent, now), "is set by the server: send it back unchanged, or omit it"
		switch name {
		case "type", "control_plane_key_prefix", "template":
			problem = "cannot be changed after creation"
		case "quota":
			problem = "cannot be changed here: use PATCH /v1/groups/{group}/quota"
		case "created_at":
			ok = sameTime(sent.GetCreatedAt(), now.GetCreatedAt())
		case "requested_at":
			ok = ok || sameTime(sent.GetRequestedAt(), now.GetRequestedAt())
		case "updated_at":
			ok = !sent.GetUpdatedAt().AsTime().After(now.GetUpdatedAt().AsTime())
		case "changed_at":
			ok = !sent.GetChangedAt().AsTime().After(now.GetChangedAt().AsTime())
		case "revision":
			ok = sent.GetRevision() <= now.GetRevision()
		case "epoch":
			ok = sent.GetEpoch() <= now.GetEpoch()
		case "level", "upgraded_to":
			ok = ok || (wasRead && sent.GetUpgradedTo() < now.GetUpgradedTo())
		case "resources", "key_shards":
			ok = ok || (wasRead && sent.GetRevision() < now.GetRevision())
		case "data_planes":
			ok = ok || wasRead
		}
		if !ok {
			return invalid("group."+name, problem)
		}
	}
	return nil
}

// sameTime reports whether a client has sent back a time. Python keeps only microseconds of it, and JavaScript milliseconds.
func sameTime(sent, stored *timestamppb.Timestamp) bool {
	return sent != nil && slices.ContainsFunc([]time.Duration{time.Nanosecond, time.Microsecond, time.Millisecond}, func(unit time.Duration) bool {
		return sent.AsTime().Equal(stored.AsTime().Truncate(unit))
	})
}
