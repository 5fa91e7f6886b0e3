package cli

import (
	"bytes"
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// asLevel1 returns the response of a server of commit 68ca236 where it differs from today's.
func asLevel1(req any, method string) (any, error) {
	switch req := req.(type) {
	case *musterv1.GetServerInfoRequest:
		return &musterv1.GetServerInfoResponse{ServerId: "s1", Version: "68ca236"}, nil
	case *musterv1.ListDataPlanesRequest:
		if req.GetGroup() == "" {
			return nil, status.Error(codes.InvalidArgument, "group: is required")
		}
	case *musterv1.UpdateGroupRequest:
		if slices.Contains(req.GetUpdateMask(), "level") {
			return nil, status.Error(codes.InvalidArgument, `update_mask[0]: "level" is not a field that may change`)
		}
	}
	if strings.HasPrefix(method, "/muster.v1.AccessService/") {
		return nil, status.Error(codes.Unimplemented, "unknown service muster.v1.AccessService")
	}
	if strings.HasPrefix(method, "/muster.v1.TopService/") {
		return nil, status.Error(codes.Unimplemented, "unknown service muster.v1.TopService")
	}
	if strings.HasPrefix(method, "/muster.v1.InspectService/") {
		return nil, status.Error(codes.Unimplemented, "unknown service muster.v1.InspectService")
	}
	return nil, nil
}

// asLevel5 responds like a server of commit 1bc0432 where that differs from today's.
func asLevel5(next grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, req any) (any, error) {
		switch req := req.(type) {
		case *musterv1.GetServerInfoRequest:
			return &musterv1.GetServerInfoResponse{ServerId: "s1", Version: "0.5.0", Level: 5}, nil
		case *musterv1.PreviewLevelRequest:
			return nil, status.Error(codes.Unimplemented, "unknown service muster.v1.LevelService")
		case *musterv1.RevertRequest:
			return nil, status.Error(codes.Unimplemented, "unknown service muster.v1.RevertService")
		case *musterv1.ListAcmeNamesRequest, *musterv1.ExportAcmeSslsRequest:
			return nil, status.Error(codes.Unimplemented, "unknown service muster.v1.AcmeService")
		case interface{ GetGroup() *musterv1.Group }:
			if req.GetGroup().GetLevel() > 5 {
				return nil, status.Error(codes.InvalidArgument, "group.level: must be 2 to 5")
			}
		}
		return next(ctx, req)
	}
}

func TestVerifySaved(t *testing.T) {
	header, _ := proto.Marshal(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Header{Header: &musterv1.SnapshotHeader{Format: 99, Epoch: 1}}})
	newer := append(append(append([]byte("muster-snapshot-1\n"), byte(len(header))), header...), bytes.Repeat([]byte{1}, 1<<20)...)
	for name, c := range map[string]struct {
		file, received []byte
		ok             bool
	}{
		"of a newer version":       {newer, newer, true},
		"the same, truncated":      {newer[:len(newer)-1], newer, false},
		"damaged before it's sent": {newer[:20], newer[:20], false},
	} {
		sum := sha256.Sum256(c.received)
		if _, err := verifySaved(bytes.NewReader(c.file), nil, sum[:]); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
