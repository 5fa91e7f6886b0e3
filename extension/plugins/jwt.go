package plugins

import (
	"context"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/internal/jwtauth"
)

// registerTokens adds the service that the script of jwt-auth calls for signatures that Envoy cannot
// verify. The arguments are in the call's metadata, because the script has no protobuf encoder.
func registerTokens(s grpc.ServiceRegistrar) {
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: "muster.agent.Tokens",
		Methods:     []grpc.MethodDesc{{MethodName: "Verify", Handler: verifyToken}},
	}, nil)
}

func verifyToken(_ any, ctx context.Context, receive func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	if err := receive(&emptypb.Empty{}); err != nil {
		return nil, err
	}
	argument := func(name string) string { return strings.Join(metadata.ValueFromIncomingContext(ctx, name), ",") }
	return wrapperspb.Bool(jwtauth.Signed(argument("token"), argument("algorithm"), argument("key"))), nil
}
