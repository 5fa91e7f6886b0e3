package failover

import (
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// UrgentPart returns the request for the urgent changes of a transaction that a rollout has refused, such as deleted
// credentials. It is nil if the refusal names none, and for a dry run.
func UrgentPart(req *musterv1.CommitRequest, refusal error) *musterv1.CommitRequest {
	if req.GetDryRun() || req.GetUrgentOnly() || Info(refusal).GetMetadata()["urgent"] == "" {
		return nil
	}
	return &musterv1.CommitRequest{
		Group: req.GetGroup(), Changes: req.GetChanges(), ExpectedRevision: req.ExpectedRevision, Preconditions: req.GetPreconditions(),
		Message: req.GetMessage(), Rollout: req.GetRollout(), UrgentOnly: true, WholePriorities: req.GetWholePriorities(), Owner: req.GetOwner(),
		ExpectedObjects: req.GetExpectedObjects(), PassIdle: req.GetPassIdle(),
	}
}
