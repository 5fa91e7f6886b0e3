// Package steering says what a person should do about a running rollout, so that its status, the command line and
// notifications give the same advice.
package steering
