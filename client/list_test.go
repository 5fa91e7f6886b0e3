package client_test

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/client"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// forgetfulAdmin has a group of two objects, whose history loses each revision before its second page is read.
type forgetfulAdmin struct {
	musterv1.UnimplementedAdminServiceServer
}

func (forgetfulAdmin) ListResources(_ context.Context, req *musterv1.ListResourcesRequest) (*musterv1.ListResourcesResponse, error) {
	switch {
	case req.GetPageToken() != "":
		return nil, status.Error(codes.OutOfRange, "the revision is no longer in the history")
	case req.GetPageSize() != 0:
		return &musterv1.ListResourcesResponse{Revision: 1, Resources: []*musterv1.StoredResource{{}}, NextPageToken: "second"}, nil
	}
	return &musterv1.ListResourcesResponse{Revision: 9, Resources: []*musterv1.StoredResource{{}, {}}}, nil
}

func TestList_NeedsNoHistoryForTheCurrentRevision(t *testing.T) {
	t.Parallel()
	ln, srv := listen(t), grpc.NewServer()
	musterv1.RegisterAdminServiceServer(srv, forgetfulAdmin{})
	serve(t, ln, srv)
	c := dialWith(t, client.Config{Servers: []string{ln.Addr().String()}})
	list, err := c.List(t.Context(), &musterv1.ListResourcesRequest{Group: "edge", PageSize: 1})
	if err != nil || len(list.GetResources()) != 2 || list.GetRevision() != 9 {
		t.Errorf("the current revision: %v, %v", list, err)
	}
	if list, err := c.List(t.Context(), &musterv1.ListResourcesRequest{Group: "edge", PageSize: 1, Revision: 1}); err == nil {
		t.Errorf("an older revision: %v, want an error", list)
	}
}
