package admin

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/protowalk"
	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// StrictUnary is an interceptor that refuses the calls of command lines that are too old, and requests with a field that this
// server does not know and would ignore.
func StrictUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := checkRequest(ctx, req); err != nil {
		return nil, err
	}
	return next(ctx, req)
}

// StrictStream is [StrictUnary] for each message of a stream.
func StrictStream(srv any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return next(srv, strictStream{stream})
}

type strictStream struct{ grpc.ServerStream }

func (s strictStream) RecvMsg(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	return checkRequest(s.Context(), m)
}

func checkRequest(ctx context.Context, req any) error {
	if err := release.Check("this command line", cliRelease(ctx)); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	if m, ok := req.(proto.Message); ok {
		return checkFields(m.ProtoReflect())
	}
	return nil
}

// checkFields leaves objects to their validation, which names the object.
func checkFields(m protoreflect.Message) (err error) {
	if _, isObject := m.Interface().(*musterv1.Resource); isObject || m.Descriptor().ParentFile().Package() != "muster.v1" {
		return nil
	}
	if unknown := m.GetUnknown(); len(unknown) > 0 {
		number, _, _ := protowire.ConsumeTag(unknown)
		return status.Errorf(codes.InvalidArgument, "this server of release %s does not know field %d of %s; use a client of its release, or upgrade the servers first",
			release.Current, number, m.Descriptor().Name())
	}
	protowalk.Nested(m, func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case fd.IsMap() || fd.Message() == nil: // requests have no maps of muster's messages
		case fd.IsList():
			for i := 0; i < v.List().Len() && err == nil; i++ {
				err = checkFields(v.List().Get(i).Message())
			}
		default:
			err = checkFields(v.Message())
		}
		return err == nil
	})
	return err
}
