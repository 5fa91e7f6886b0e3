// Package admin implements the gRPC API muster.v1 of the admin port: AccessService, AdminService,
// AuthorityService, ClusterService, ConsoleService, FleetService, InspectService, JoinTokenService, TopService,
// PromotionService, RevertService and RolloutService.
//
// A commit passes these checks, up to the first that fails. Problems of its objects are reported together,
// as field violations with a path in the request (`changes[3].put.route.uris[0]`):
//
//  1. the shape of the request (validate.go)
//  2. each object by itself, with stored secrets in place of `***` (objects.go)
//  3. the transaction on the group: references, expected revision, and what the previous release lacks (releases.go)
//  4. quotas, secrets and a trial compilation to xDS
//  5. during a rollout, the same for the stable side
//
// The leader makes checks 2 to 5 (evaluate.go) on the group as it will be after all pending commits
// (pipeline.go), and then proposes the transaction (write.go). Other servers forward writes to the
// leader (forward.go). staging.go has the rollout rules of the write path, and upgrade.go those of the upgrade check.
//
// Answers show secrets as `***`, unless the caller may write them and sets reveal_secrets.
// errors.go is the only place that maps errors to gRPC statuses.
package admin
