package steering

// KeptCredentials is in the reason of a rollout whose abort or revert has not undone its credentials.
const KeptCredentials = "all data planes now have the rollout's credentials"
