package client

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/status"

	"github.com/musterhq/muster/internal/failover"
	"github.com/musterhq/muster/internal/plan"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// commitUrgent commits the urgent changes of a transaction that a rollout has refused, and says so in the refusal.
func (c *Client) commitUrgent(ctx context.Context, req *musterv1.CommitRequest, refusal error) error {
	urgent := failover.UrgentPart(req, refusal)
	if urgent == nil {
		return refusal
	}
	resp, err := c.Commit(ctx, urgent)
	if err != nil {
		return err
	}
	st := status.Convert(refusal).Proto()
	st.Message = fmt.Sprintf("%s. Its urgent changes were committed by themselves, as revision %d", strings.TrimSuffix(st.GetMessage(), plan.UrgentNote), resp.GetRevision())
	return typed(ctx, status.ErrorProto(st), nil)
}
