package auth

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/internal/weight"
)

// maxReaderValues bounds the values in a request of a reader: a caller without any write permission where the request
// applies. Each takes a few hundred bytes once it is decoded.
const maxReaderValues = 200_000

// mayBeReader reports whether the caller is authenticated, and has no write permission for all groups.
func (c *call) mayBeReader() bool {
	return c.keyErr == nil && !changesSome(c.record.Caller.in(nil))
}

// checkReader decides by the outline of a large request, which it may modify, whether the whole may be decoded. It
// refuses only readers: what they may not do, and what has too many values. Others are authorized after decoding.
func (c *call) checkReader(outline any, values uint64) error {
	if !c.mayBeReader() {
		return nil
	}
	if group := groupOf(outline); group != "" && needs[c.record.Method].scope == inGroup {
		if g := c.find(group); g != nil && changesSome(c.record.Caller.in(g)) {
			return nil
		}
	}
	limit := uint64(maxReaderValues)
	switch r := outline.(type) {
	case *musterv1.CheckTextRequest: // the method decodes the text
		values += weight.TextValues(r.GetText())
	case *musterv1.DescribeChangesRequest: // comparing and printing a value takes more than decoding it
		limit /= 2
	}
	if err := c.authorize(outline); err != nil || values <= limit {
		return err
	}
	return status.Errorf(codes.ResourceExhausted,
		"the request has about %d values, and %s may send %d at most without permission to write there; send it in smaller parts",
		values, c.record.Caller.Name, limit)
}

// checkEncoded is checkReader for an encoded request. After a refusal, m is the request's outline.
func (c *call) checkEncoded(m proto.Message, data []byte) error {
	kind := m.ProtoReflect().Descriptor()
	if err := unmarshal(weight.Outline(kind, data), m); err != nil {
		return err
	}
	trial := *c // the call is authorized again, and must not keep what the outline led to
	trial.record = new(*c.record)
	return trial.checkReader(proto.Clone(m), weight.Values(kind, data))
}
