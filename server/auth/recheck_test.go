package auth

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// sink is a stream that accepts every message.
type sink struct {
	grpc.ServerStream
	ctx context.Context
}

func (s sink) Context() context.Context { return s.ctx }
func (sink) SendMsg(any) error          { return nil }

func TestAuthenticator_StreamsEndWithTheirCredentials(t *testing.T) {
	const token = "an.id.token"
	type world struct {
		store *stored
		role  musterv1.Role // of the token; unspecified after its expiry
	}
	revoke := func(w *world) {
		w.store.do(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
			Change: &musterv1.ChangeApiKeysCommand_Revoke{Revoke: &musterv1.RevokeApiKeysCommand{Name: "key"}},
		}}})
	}
	expire := func(w *world) { w.role = musterv1.Role_ROLE_UNSPECIFIED }
	watch := grpc.StreamServerInfo{FullMethod: musterv1.FleetService_WatchGroupSummaries_FullMethodName, IsServerStream: true}
	save := grpc.StreamServerInfo{FullMethod: musterv1.ClusterService_SaveSnapshot_FullMethodName, IsServerStream: true}
	for _, c := range []struct {
		name, secret string
		info         grpc.StreamServerInfo
		change       func(*world)
		ends         bool
	}{
		{"a watch with a revoked key", "key", watch, revoke, true},
		{"a backup with a revoked key", "key", save, revoke, true},
		{"a watch with an expired token", token, watch, expire, true},
		{"a watch of a person with another role", token, watch, func(w *world) { w.role = musterv1.Role_ROLE_VIEWER }, true},
		{"a backup with an expired token", token, save, expire, false},
		{"the outcome of a restore that removed the key", "key", grpc.StreamServerInfo{FullMethod: musterv1.ClusterService_RestoreSnapshot_FullMethodName}, revoke, false},
	} {
		w := &world{newStored(t), musterv1.Role_ROLE_ADMIN}
		w.store.key("key", grantOf(t, "admin"))
		w.store.key("other", grantOf(t, "admin"))
		a := New(Config{Keys: NewKeys(), Store: w.store, People: func(context.Context, string) (Identity, error) {
			if w.role == musterv1.Role_ROLE_UNSPECIFIED {
				return Identity{}, errors.New("expired")
			}
			return Person("pat", &musterv1.Grant{Role: w.role, AllGroups: true}), nil
		}})
		ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("x-api-key", c.secret))
		err := a.Stream(nil, sink{ctx: ctx}, &c.info, func(_ any, ss grpc.ServerStream) error {
			if err := ss.SendMsg(nil); err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			c.change(w)
			return ss.SendMsg(nil)
		})
		if errors.Is(err, errCallerChanged) != c.ends {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}
