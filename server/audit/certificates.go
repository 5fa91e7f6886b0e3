package audit

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
)

// AddCertificate adds that a certificate was signed for a holder, or with err why not. holder and group are
// empty for a stranger.
func (l *Log) AddCertificate(ctx context.Context, holder, group, detail string, err error) {
	now, result := l.cfg.Now(), auth.ResultOK
	if err != nil {
		result, detail = auth.ResultFailed, status.Convert(err).Message()
	}
	if status.Code(err) == codes.PermissionDenied {
		result = auth.ResultRefused
	}
	l.add(&musterv1.AuditRecord{
		At: timestamppb.New(now), Author: holder, Address: textOf(addressOf(ctx)), Action: auth.ActionSignCertificate,
		Group: group, Result: result, Detail: cut(detail, maxDetail), Server: l.cfg.ServerID,
	}, false)
}
