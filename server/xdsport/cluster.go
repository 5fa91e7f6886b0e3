package xdsport

import (
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// clusterInterval is how often the port checks the cluster's servers and CAs for changes.
	clusterInterval = 200 * time.Millisecond
	// renewalSpacing is the mean time between the renewals of a port's watchers after a change of the
	// CAs; maxRenewWithin bounds the time for all of them.
	renewalSpacing = 20 * time.Millisecond
	maxRenewWithin = 10 * time.Minute
)

// clusterWatch adds WatchCluster to a JoinService. A watcher costs nothing until the cluster changes.
type clusterWatch struct {
	musterv1.JoinServiceServer
	read     func() *musterv1.WatchClusterResponse
	current  atomic.Pointer[clusterVersion]
	watchers atomic.Int64
	stopped  chan struct{}
	stop     func()
}

type clusterVersion struct {
	resp     *musterv1.WatchClusterResponse // nil while the cluster is unknown
	replaced chan struct{}
}

func newClusterWatch(join musterv1.JoinServiceServer, read func() *musterv1.WatchClusterResponse) *clusterWatch {
	w := &clusterWatch{JoinServiceServer: join, read: read, stopped: make(chan struct{})}
	w.stop = sync.OnceFunc(func() { close(w.stopped) })
	w.current.Store(&clusterVersion{replaced: make(chan struct{})})
	return w
}

// run publishes changes until stop.
func (w *clusterWatch) run() {
	if w.read == nil {
		return
	}
	ticker := time.NewTicker(clusterInterval)
	defer ticker.Stop()
	for {
		if resp := w.read(); resp != nil && !proto.Equal(resp, w.current.Load().resp) {
			close(w.current.Swap(&clusterVersion{resp, make(chan struct{})}).replaced)
		}
		select {
		case <-w.stopped:
			return
		case <-ticker.C:
		}
	}
}

// WatchCluster implements JoinService.
func (w *clusterWatch) WatchCluster(req *musterv1.WatchClusterRequest, stream grpc.ServerStreamingServer[musterv1.WatchClusterResponse]) error {
	if w.read == nil {
		return w.JoinServiceServer.WatchCluster(req, stream)
	}
	w.watchers.Add(1)
	defer w.watchers.Add(-1)
	for {
		v := w.current.Load()
		if v.resp != nil {
			within := min(v.resp.GetRenewWithin().AsDuration()+time.Duration(w.watchers.Load())*renewalSpacing, maxRenewWithin)
			if err := stream.Send(&musterv1.WatchClusterResponse{Cluster: v.resp.GetCluster(), RenewWithin: durationpb.New(within)}); err != nil {
				return err
			}
		}
		select {
		case <-v.replaced:
		case <-w.stopped:
			return status.Error(codes.Unavailable, "this port is closing")
		case <-stream.Context().Done():
			return status.FromContextError(stream.Context().Err()).Err()
		}
	}
}
