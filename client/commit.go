package client

import (
	"context"
	"crypto/rand"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// Commit sends one transaction of up to 400,000 changes and 60 MiB, in parts if it is too large for one
// request.
func (c *Client) Commit(ctx context.Context, req *musterv1.CommitRequest) (*musterv1.CommitResponse, error) {
	resp, err := c.commit(ctx, req)
	return resp, typed(ctx, err, req.GetChanges())
}

func (c *Client) commit(ctx context.Context, req *musterv1.CommitRequest) (resp *musterv1.CommitResponse, err error) {
	if req = withChanges(req, req.GetChanges()); req.RequestId == "" {
		req.RequestId = rand.Text()
	}
	if proto.Size(req.GetExpectedObjects()) > failover.MaxRequest/2 { // the first part must hold them; the expected revision is stricter
		req.ExpectedObjects = nil
	}
	size := proto.Size(req)
	if err := failover.CheckSize(len(req.Changes), size); err != nil {
		return nil, err
	}
	wait := failover.ResponseTimeout
	if size > failover.MaxRequest {
		wait = 0 // the upload may be slow; pings detect a server that hangs
	}
	err = failover.Call(ctx, c.conn, wait, func(ctx context.Context, server grpc.ClientConnInterface, sent grpc.CallOption) (err error) {
		if req.DryRun {
			sent = grpc.EmptyCallOption{}
		}
		if admin := musterv1.NewAdminServiceClient(server); size > failover.MaxRequest {
			resp, err = commitInParts(ctx, admin, req, sent)
		} else {
			resp, err = admin.Commit(ctx, req, sent)
		}
		return err
	})
	return resp, err
}

func commitInParts(ctx context.Context, admin musterv1.AdminServiceClient, req *musterv1.CommitRequest, sent grpc.CallOption) (*musterv1.CommitResponse, error) {
	stream, err := admin.CommitInParts(ctx, sent)
	if err != nil {
		return nil, err
	}
	part := withChanges(req, nil)
	for rest := req.Changes; len(rest) > 0; part = new(musterv1.CommitRequest) {
		n := 1
		for size := proto.Size(rest[0]); n < len(rest); n++ {
			if size += proto.Size(rest[n]); size > failover.MaxRequest/2 {
				break
			}
		}
		part.Changes, rest = rest[:n], rest[n:]
		if stream.Send(&musterv1.CommitInPartsRequest{Part: part}) != nil {
			break // CloseAndRecv says why
		}
	}
	resp, err := stream.CloseAndRecv()
	return resp.GetCommit(), err
}

// withChanges returns a shallow copy of req with other changes.
func withChanges(req *musterv1.CommitRequest, changes []*musterv1.Change) *musterv1.CommitRequest {
	out := &musterv1.CommitRequest{}
	req.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		out.ProtoReflect().Set(field, v)
		return true
	})
	out.Changes = changes
	return out
}

// List returns all pages of a listing as one response. In the default order they are of one revision, even if
// others are committed meanwhile. The default page size is 1,000.
func (c *Client) List(ctx context.Context, req *musterv1.ListResourcesRequest) (*musterv1.ListResourcesResponse, error) {
	page := &musterv1.ListResourcesRequest{PageSize: 1000}
	proto.Merge(page, req)
	var all []*musterv1.StoredResource
	for {
		resp, err := musterv1.NewAdminServiceClient(c).ListResources(ctx, page)
		if status.Code(err) == codes.OutOfRange && len(all) > 0 && req.GetRevision() == 0 {
			// Other writers have pushed the first page's revision out of the history. A single page needs none.
			all, page.PageToken, page.PageSize = nil, "", 0
			continue
		}
		if err != nil {
			return nil, err
		}
		all = append(all, resp.GetResources()...)
		if resp.GetNextPageToken() == "" {
			resp.Resources = all
			return resp, nil
		}
		page.PageToken = resp.GetNextPageToken() // it names the revision
	}
}
