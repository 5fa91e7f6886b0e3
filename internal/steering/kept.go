package steering

import musterv1 "github.com/musterhq/muster/proto/muster/v1"

// KeptCredentials is in the reason of a rollout whose abort or revert has not undone its credentials.
const KeptCredentials = "all data planes now have the rollout's credentials"

// Servers is the author of the revisions that the servers write by themselves.
const Servers = "muster"

// Reverted reports whether the servers have given up a rollout in a revision. They abort one whose revert must leave an ssl deleted.
func Reverted(r *musterv1.Revision) bool {
	action := r.GetRollout().GetAction()
	return action == musterv1.RolloutAction_ROLLOUT_ACTION_REVERT || (action == musterv1.RolloutAction_ROLLOUT_ACTION_ABORT && r.GetAuthor() == Servers)
}
