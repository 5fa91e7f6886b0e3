package join

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/sleep"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// DialOption lets Run watch the cluster's servers and CAs on the connections that the process opens
// anyway, so that a large fleet needs neither more connections nor polling. Without it the Keeper learns
// of changes only at a renewal. The context of each stream must end with the stream.
func (k *Keeper) DialOption() grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(
		ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		s, err := open(ctx, desc, conn, method, opts...)
		if err == nil && method != musterv1.JoinService_WatchCluster_FullMethodName {
			k.streams.add(&stream{ctx, conn})
		}
		return s, err
	})
}

// streams are the process's open streams to servers or relays.
type streams struct {
	mu     sync.Mutex
	open   map[*stream]bool
	opened chan struct{}
}

type stream struct {
	ctx  context.Context
	conn *grpc.ClientConn
}

func (s *streams) add(one *stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[one] = true
	context.AfterFunc(one.ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, one)
	})
	select {
	case s.opened <- struct{}{}:
	default:
	}
}

// pick returns an open stream; nil if there is none.
func (s *streams) pick() *stream {
	s.mu.Lock()
	defer s.mu.Unlock()
	for one := range s.open {
		if one.ctx.Err() == nil {
			return one
		}
	}
	return nil
}

// watch holds one watch until ctx ends. Each lasts only as long as a stream of the process on the same
// connection, so that it never keeps a connection open.
func (k *Keeper) watch(ctx context.Context) {
	for ctx.Err() == nil {
		beside := k.streams.pick()
		if beside == nil {
			select {
			case <-ctx.Done():
			case <-k.streams.opened:
			}
			continue
		}
		watching, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(beside.ctx, cancel)
		if err := k.receive(watching, beside.conn, false); status.Code(err) == codes.Unimplemented {
			<-watching.Done() // the peer has no join service
		} else if sleep.For(watching, callTimeout) {
			k.cfg.Logger.Debug("the watch of the cluster ended", "error", err)
		}
		stop()
		cancel()
	}
}

// receive learns from a watch until it fails, or with once from its first message.
func (k *Keeper) receive(ctx context.Context, conn grpc.ClientConnInterface, once bool) error {
	watch, err := musterv1.NewJoinServiceClient(conn).WatchCluster(ctx, &musterv1.WatchClusterRequest{})
	if err != nil {
		return err
	}
	for {
		resp, err := watch.Recv()
		if err != nil {
			return err
		}
		from, _ := peer.FromContext(watch.Context()) // a stream that has received something has one
		if id, info := k.Identity(), resp.GetCluster(); id != nil {
			err = checkProof(certificatesIn(id.authorities), info.GetAuthorities(), info)
		}
		if err != nil {
			k.cfg.Logger.Warn("ignoring the cluster's servers and CAs as this peer sent them", "peer", from.Addr, "error", err)
		} else if err := k.learn(resp, from); err != nil {
			k.cfg.Logger.Warn("cannot store the cluster's servers and CAs", "error", err)
		}
		if once {
			return nil
		}
	}
}

// Update is for a process that does not call Run. It fetches the cluster's servers and CAs once, and
// renews the certificate if it is due or the CAs have changed.
func (k *Keeper) Update(ctx context.Context) error {
	if id := k.Identity(); !id.expired() {
		_ = k.ask(ctx, id.client(), true, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			return k.receive(ctx, conn, true)
		})
	}
	if k.untilDue() > 0 && k.early.IsZero() {
		return nil
	}
	return k.refresh(ctx)
}
