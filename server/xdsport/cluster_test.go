package xdsport

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

type clusterWatcher struct {
	grpc.ServerStream
	ctx context.Context
	got []*musterv1.WatchClusterResponse
}

func (w *clusterWatcher) Context() context.Context { return w.ctx }

func (w *clusterWatcher) Send(resp *musterv1.WatchClusterResponse) error {
	w.got = append(w.got, resp)
	return nil
}

func TestClusterWatch_SendsOnlyChangesAndSpreadsRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var version atomic.Uint64
		w := newClusterWatch(nil, func() *musterv1.WatchClusterResponse {
			if version.Load() == 0 {
				return nil
			}
			return &musterv1.WatchClusterResponse{Cluster: &musterv1.ClusterInfo{AuthoritiesVersion: version.Load()}}
		})
		go w.run()
		watchers := make([]clusterWatcher, 1000)
		ended := make(chan error)
		for i := range watchers {
			watchers[i].ctx = t.Context()
			go func() { ended <- w.WatchCluster(nil, &watchers[i]) }()
		}
		for range 2 {
			time.Sleep(time.Minute)
			version.Add(1)
		}
		time.Sleep(time.Minute)
		w.stop()
		for range watchers {
			if err := <-ended; status.Code(err) != codes.Unavailable {
				t.Errorf("a watch ended with %v", err)
			}
		}
		for _, one := range watchers {
			if len(one.got) != 2 || one.got[1].GetCluster().GetAuthoritiesVersion() != 2 || one.got[1].GetRenewWithin().AsDuration() != 20*time.Second {
				t.Fatalf("received %v", one.got)
			}
		}
	})
}
