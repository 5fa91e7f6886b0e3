package auth

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// messages is a stream that receives messages.
type messages struct {
	grpc.ServerStream
	ctx  context.Context
	left []proto.Message
}

func (s *messages) Context() context.Context { return s.ctx }

func (s *messages) RecvMsg(m any) error {
	data, err := proto.Marshal(s.left[0])
	if s.left = s.left[1:]; err != nil {
		return err
	}
	return proto.Unmarshal(data, m.(proto.Message))
}

func TestAuthenticator_AuditsAllowedAndRefusedCalls(t *testing.T) {
	var records []string
	a := New(Config{
		Keys: testKeys(),
		Audit: func(_ context.Context, r Record) {
			records = append(records, strings.TrimSpace(fmt.Sprintln(r.Caller.Name, r.Method[strings.LastIndex(r.Method, "/")+1:], r.Group, r.Code, r.Refusal, r.Notes)))
		},
	})
	commit := func(group string) *musterv1.CommitRequest {
		return &musterv1.CommitRequest{Group: group, Message: "secret"}
	}
	callers := map[string]string{"ann": "admin-key", "ed": "editor-key", "vi": "viewer-key", "?": "wrong"}
	for _, c := range []struct {
		caller, method string
		request        proto.Message
		want           string
	}{
		{"ed", "AdminService/Commit", commit("shop"), "ed Commit shop OK  [did it]"},
		{"vi", "AdminService/Commit", commit("pay"), "vi Commit pay PermissionDenied vi has role viewer, which may not write objects; that requires role editor []"},
		{"ann", "AdminService/Commit", commit("pay"), "ann Commit pay OK  [did it]"},
		{"?", "AdminService/Commit", commit("pay"), "Commit pay Unauthenticated the API key is not valid []"},
		{"ed", "FleetService/Wait", &musterv1.WaitRequest{Group: "shop"}, "ed Wait shop OK  [did it]"},
		{"vi", "AdminService/CommitInParts", &musterv1.CommitInPartsRequest{Part: commit("pay")}, "vi CommitInParts pay PermissionDenied vi has role viewer, which may not write objects; that requires role editor []"},
		{"ed", "ClusterService/SaveSnapshot", &musterv1.SaveSnapshotRequest{}, "ed SaveSnapshot  PermissionDenied ed has role editor, which may not read snapshots; that requires role admin for all groups []"},
	} {
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("x-api-key", callers[c.caller]))
		method := "/muster.v1." + c.method
		records = nil
		if slices.Contains([]string{"Wait", "CommitInParts", "SaveSnapshot"}, c.method[strings.Index(c.method, "/")+1:]) {
			_ = a.Stream(nil, &messages{ctx: ctx, left: []proto.Message{c.request}}, &grpc.StreamServerInfo{FullMethod: method}, func(_ any, ss grpc.ServerStream) error {
				if err := ss.RecvMsg(c.request.ProtoReflect().New().Interface()); err != nil {
					return err
				}
				Note(ss.Context(), "did", "it")
				return nil
			})
		} else {
			_, _ = a.Unary(ctx, c.request, &grpc.UnaryServerInfo{FullMethod: method}, func(ctx context.Context, _ any) (any, error) {
				Note(ctx, "did", "it")
				return nil, nil
			})
		}
		if got := strings.Join(records, "; "); got != c.want {
			t.Errorf("%s calls %s: record %q, want %q", c.caller, c.method, got, c.want)
		}
	}
}

func TestAuthenticator_AuditRecordsPanicAsInternal(t *testing.T) {
	var got codes.Code
	a := New(Config{Keys: testKeys(), Audit: func(_ context.Context, r Record) { got = r.Code }})
	func() {
		defer func() { _ = recover() }()
		_, _ = a.Unary(t.Context(), nil, &grpc.UnaryServerInfo{FullMethod: "/grpc.health.v1.Health/Check"}, func(context.Context, any) (any, error) { panic("x") })
	}()
	if got != codes.Internal {
		t.Errorf("code %s", got)
	}
}

// A request whose group is not recognised would escape a policy by group.
func TestGroupOf_KnowsEveryRequestWithAGroup(t *testing.T) {
	for _, service := range []string{"AdminService", "FleetService", "ClusterService", "AccessService", "InspectService"} {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("muster.v1." + service))
		if err != nil {
			t.Fatal(err)
		}
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			typ, err := protoregistry.GlobalTypes.FindMessageByName(methods.Get(i).Input().FullName())
			if err != nil {
				t.Fatal(err)
			}
			request := typ.New()
			if !nameGroup(request) {
				continue
			}
			if groupOf(request.Interface()) != "g" {
				t.Errorf("groupOf does not find the group of %s", typ.Descriptor().Name())
			}
			if method := "/muster.v1." + service + "/" + string(methods.Get(i).Name()); needs[method].scope == inGroup {
				if setGroup(request.Interface(), "other"); groupOf(request.Interface()) != "other" {
					t.Errorf("setGroup does not replace the group of %s", typ.Descriptor().Name())
				}
			}
		}
	}
}

// nameGroup sets the group that a message names and reports whether it has one.
func nameGroup(m protoreflect.Message) bool {
	fields := m.Descriptor().Fields()
	if f := fields.ByName("part"); f != nil {
		return nameGroup(m.Mutable(f).Message())
	}
	f := fields.ByName("group")
	switch {
	case f == nil:
		return false
	case f.Message() != nil:
		group := m.Mutable(f).Message()
		group.Set(group.Descriptor().Fields().ByName("id"), protoreflect.ValueOfString("g"))
	default:
		m.Set(f, protoreflect.ValueOfString("g"))
	}
	return true
}
