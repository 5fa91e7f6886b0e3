package auth

import (
	"context"
	"net/netip"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/server/internal/slots"
)

// Registrar returns a registrar that bounds the requests of unary methods, which gRPC decodes before
// any interceptor runs. The request of a caller whom Unary will not authenticate is not read at all.
// The server must have Unary as an interceptor.
func (a *Authenticator) Registrar(r grpc.ServiceRegistrar) grpc.ServiceRegistrar {
	return registrar{a, r}
}

type registrar struct {
	*Authenticator
	next grpc.ServiceRegistrar
}

func (r registrar) RegisterService(desc *grpc.ServiceDesc, service any) {
	bounded := *desc
	bounded.Methods = slices.Clone(desc.Methods)
	for i, m := range desc.Methods {
		bounded.Methods[i].Handler = r.bound("/"+desc.ServiceName+"/"+m.MethodName, m.Handler)
	}
	r.next.RegisterService(&bounded, service)
}

// keyErrKey is the context key of the reason why a request was not read. It keeps credentials that
// become valid a moment later from running the method with an empty request.
type keyErrKey struct{}

func (a *Authenticator) bound(method string, next grpc.MethodHandler) grpc.MethodHandler {
	return func(service any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		c := a.begin(ctx, method)
		if c.keyErr != nil && needs[method].scope != public {
			return next(service, context.WithValue(ctx, keyErrKey{}, c.keyErr), func(any) error { return nil }, interceptor)
		}
		defer c.freeSlot()
		return next(service, context.WithValue(ctx, scaleKey{}, &c.scale), func(m any) error { return c.read(m, decode) }, interceptor)
	}
}

// read decodes a message in one of the caller's slots. The call must end with freeSlot.
//
// A few compressed kilobytes can decode to hundreds of megabytes, and the size is known only then.
// So every request takes a slot, and a large one keeps it.
func (c *call) read(m any, decode func(any) error) (err error) {
	if c.slot == nil {
		owner := slotOwner{name: c.record.Caller.Name}
		if c.keyErr != nil {
			owner.address = peerIP(c.ctx)
		}
		if c.slot, err = c.slots.Take(c.ctx, owner); err != nil {
			return err
		}
	}
	if message, ok := m.(proto.Message); ok {
		err = c.receive(message, decode)
	} else {
		err = decode(m)
	}
	if c.requested <= slots.Large {
		c.freeSlot()
	}
	return err
}

func (c *call) freeSlot() {
	if c.slot != nil {
		c.slot()
		c.slot = nil
	}
}

// slotOwner is a key or person, or the address of a caller without valid credentials.
type slotOwner struct {
	name    string
	address netip.Addr
}
