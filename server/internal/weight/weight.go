package weight

import (
	"fmt"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

const (
	// FreeValue is what a value in a free-form field, such as a plugin's configuration, adds to the compiled size.
	// It may be encoded in 4 bytes.
	FreeValue = 96
	// typedValue is less than what any other message, list element or JSON value of a valid object adds.
	typedValue = 16

	// ReasonQuotaExceeded is the reason in the ErrorInfo of a refusal by a quota.
	ReasonQuotaExceeded = "QUOTA_EXCEEDED"
)

// Weight is the least that a group would have after a request, in the units of its quotas.
type Weight struct {
	Objects, Bytes, CompiledBytes uint64
}

// Plus returns the weight of two parts of one transaction.
func (w Weight) Plus(o Weight) Weight {
	return Weight{w.Objects + o.Objects, w.Bytes + o.Bytes, w.CompiledBytes + o.CompiledBytes}
}

// half returns the weight of a diff, of whose two sides the group has only one.
func (w Weight) half() Weight { return Weight{w.Objects / 2, w.Bytes / 2, w.CompiledBytes / 2} }

// Check returns a gRPC status if the request alone exceeds a quota of the group. A group that is above its quota
// may keep its size. Objects can shrink when they are normalized, so a request that is less than a quarter too
// large passes, and is left to the exact check.
func (w Weight) Check(group string, q *musterv1.GetQuotaResponse) error {
	for _, of := range []struct {
		unit                string
		quota, used, weight uint64
	}{
		{"objects", q.GetQuota().GetObjects(), q.GetUsedObjects(), w.Objects},
		{"bytes", q.GetQuota().GetBytes(), q.GetUsedBytes(), w.Bytes},
		{"compiled bytes", q.GetQuota().GetCompiledBytes(), q.GetUsedCompiledBytes(), w.CompiledBytes},
	} {
		if room := max(of.quota, of.used); of.quota == 0 || of.weight <= room || of.weight-room <= room/4 {
			continue
		}
		refusal := status.New(codes.ResourceExhausted, fmt.Sprintf(
			"group %q has a quota of %d %s, and the request alone has at least %d; send less, or raise the quota with `muster group quota`",
			group, of.quota, of.unit, of.weight))
		if detailed, err := refusal.WithDetails(&errdetails.ErrorInfo{Domain: "muster", Reason: ReasonQuotaExceeded, Metadata: map[string]string{"group": group}}); err == nil {
			refusal = detailed
		}
		return refusal.Err()
	}
	return nil
}
