package auth

import (
	"cmp"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/slots"
	"github.com/musterhq/muster/server/internal/weight"
)

// scale is what the messages of a call weigh together.
type scale struct {
	group  string // as the first message names it
	weight weight.Weight
	// refusal is why the last message was not decoded whole. It ends the call once that is authorized.
	refusal error
}

// scaleKey is the context key of a unary call's scale.
type scaleKey struct{}

// receive decodes a message. Of a large one it first decodes only a little, and leaves it at that if the objects
// cannot fit the group's quota, the caller may not see the group, or checkReader refuses it.
func (c *call) receive(m proto.Message, decode func(any) error) error {
	kind := m.ProtoReflect().Descriptor()
	weighed := c.cfg.Quota != nil && weight.HasObjects(kind)
	reader := c.requested == 0 && c.mayBeReader() // a stream's first message decides
	if !weighed && !reader {
		err := decode(m)
		c.requested += proto.Size(m)
		return err
	}
	raw := &emptypb.Empty{} // all fields are unknown to it, so it keeps them encoded
	if err := decode(raw); err != nil {
		return err
	}
	data, s := raw.ProtoReflect().GetUnknown(), &c.scale
	c.requested += len(data)
	large := c.requested > slots.Large
	if weighed {
		if err := unmarshal(weight.WithoutObjects(kind, data), m); err != nil {
			return err
		}
		s.group, s.weight = cmp.Or(s.group, groupOf(m)), s.weight.Plus(weight.OfMessage(kind, data))
	}
	if large && weighed {
		s.refusal = c.checkQuota()
	}
	if large && reader && s.refusal == nil {
		s.refusal = c.checkEncoded(m, data)
	}
	if s.refusal != nil {
		return nil
	}
	return unmarshal(data, m)
}

func (c *call) checkQuota() error {
	group := c.scale.group
	if group != "" && c.find(group) == nil {
		group = noGroup
	}
	quota, err := c.cfg.Quota(c.ctx, &musterv1.GetQuotaRequest{Group: group})
	if err != nil {
		return c.unhide(err)
	}
	return c.scale.weight.Check(group, quota)
}

// unmarshal fails as gRPC's own decoding does.
func unmarshal(data []byte, m proto.Message) error {
	if err := proto.Unmarshal(data, m); err != nil {
		return status.Errorf(codes.Internal, "grpc: error unmarshalling request: %v", err)
	}
	return nil
}
