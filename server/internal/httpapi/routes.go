package httpapi

import (
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// route maps a URL to a unary or server-streaming method.
type route struct {
	verb string
	// path has fields of the request in braces; see fieldOfPath. The other fields are query parameters.
	path string
	// method is in the package muster.v1.
	method string
	// body is the field of the request that the body holds, wholeRequest, or empty without a body.
	body string
}

const wholeRequest = "*"

// routes is the JSON API. A method of the admin port needs a line here or in grpcOnly. Only methods
// that change nothing may have the verb GET.
var routes = []route{
	{"GET", "/v1/server", "AdminService.GetServerInfo", ""},
	{"GET", "/v1/groups", "AdminService.ListGroups", ""},
	{"POST", "/v1/groups", "AdminService.CreateGroup", "group"},
	{"GET", "/v1/groups/{group}", "AdminService.GetGroup", ""},
	{"PATCH", "/v1/groups/{group}", "AdminService.UpdateGroup", "group"},
	{"DELETE", "/v1/groups/{group}", "AdminService.DeleteGroup", ""},
	{"POST", "/v1/groups/{group}/commit", "AdminService.Commit", wholeRequest},
	{"POST", "/v1/groups/{group}/rollback", "AdminService.Rollback", wholeRequest},
	{"POST", "/v1/groups/{group}/revert", "RevertService.Revert", wholeRequest},
	{"GET", "/v1/groups/{group}/resources", "AdminService.ListResources", ""},
	{"GET", "/v1/groups/{group}/resources/{kind}/{id}", "AdminService.GetResource", ""},
	{"GET", "/v1/groups/{group}/revisions", "AdminService.ListRevisions", ""},
	{"GET", "/v1/groups/{group}/diff", "AdminService.DiffRevisions", ""},
	{"GET", "/v1/groups/{group}/rollout", "RolloutService.GetRollout", ""},
	{"POST", "/v1/groups/{group}/rollout", "RolloutService.ChangeRollout", wholeRequest},

	{"GET", "/v1/groups/{group}/data-planes", "FleetService.ListDataPlanes", ""},
	{"DELETE", "/v1/groups/{group}/data-planes", "FleetService.ForgetDataPlane", ""},
	{"DELETE", "/v1/groups/{group}/data-planes/{id}", "FleetService.ForgetDataPlane", ""},
	{"GET", "/v1/groups/{group}/wait", waitMethod, ""},
	{"GET", "/v1/data-planes", "FleetService.ListDataPlanes", ""},
	{"GET", "/v1/summaries", "FleetService.ListGroupSummaries", ""},
	{"GET", "/v1/summaries/watch", "FleetService.WatchGroupSummaries", ""},

	{"GET", "/v1/whoami", "AccessService.WhoAmI", ""},
	{"GET", "/v1/can-i", "AccessService.CanI", ""},
	{"POST", "/v1/sign-in", "AccessService.SignIn", ""},
	{"GET", "/v1/identity-provider", "AccessService.GetIdentityProvider", ""},
	{"GET", "/v1/audit", "AccessService.ListAuditRecords", ""},
	{"GET", "/v1/api-keys", "AccessService.ListApiKeys", ""},
	{"POST", "/v1/api-keys", "AccessService.CreateApiKey", "key"},
	{"DELETE", "/v1/api-keys/{name}", "AccessService.RevokeApiKey", ""},
	{"POST", "/v1/api-keys/{name}/rotate", "AccessService.RotateApiKey", wholeRequest},
	{"GET", "/v1/groups/{group}/quota", "AccessService.GetQuota", ""},
	{"PATCH", "/v1/groups/{group}/quota", "AccessService.SetQuota", "quota"},

	{"GET", "/v1/cluster", "ClusterService.GetClusterStatus", ""},
	{"GET", "/v1/cluster/peers", "ClusterService.ListPeers", ""},
	{"DELETE", "/v1/cluster/peers/{id}", "ClusterService.RemovePeer", ""},
	{"POST", "/v1/cluster/join", "ClusterService.JoinCluster", wholeRequest},
	{"POST", "/v1/cluster/transfer-leader", "ClusterService.TransferLeader", wholeRequest},
	{"POST", "/v1/cluster/rotate-at-rest-key", "ClusterService.RotateAtRestKey", wholeRequest},

	{"GET", "/v1/join-tokens", "JoinTokenService.ListJoinTokens", ""},
	{"POST", "/v1/join-tokens", "JoinTokenService.CreateJoinToken", wholeRequest},
	{"POST", "/v1/join-tokens/revoke", "JoinTokenService.RevokeJoinToken", wholeRequest},
	{"GET", "/v1/revocations", "JoinTokenService.ListRevocations", ""},
	{"POST", "/v1/revocations", "JoinTokenService.RevokeCertificates", wholeRequest},
	{"POST", "/v1/readmissions", "JoinTokenService.ReadmitCertificates", wholeRequest},

	{"GET", "/v1/acme/names", "AcmeService.ListAcmeNames", ""},
	{"GET", "/v1/groups/{group}/acme/names", "AcmeService.ListAcmeNames", ""},
	{"POST", "/v1/groups/{group}/acme/renew", "AcmeService.RenewAcmeName", wholeRequest},
	{"POST", "/v1/groups/{group}/acme/export", "AcmeService.ExportAcmeSsls", wholeRequest},
	{"POST", "/v1/acme/issuers/{issuer}/reset", "AcmeService.ResetAcmeAccount", wholeRequest},
	{"POST", "/v1/acme/issuers/{issuer}/forget", "AcmeService.ForgetAcmeRecords", wholeRequest},

	{"GET", "/v1/ca", "AuthorityService.GetAuthorityStatus", ""},
	{"POST", "/v1/ca/rotate", "AuthorityService.RotateAuthority", wholeRequest},
	{"POST", "/v1/ca/retire", "AuthorityService.RetireAuthority", wholeRequest},

	{"POST", "/v1/groups/{group}/trace", "InspectService.TraceRequest", wholeRequest},
	{"GET", "/v1/groups/{group}/data-planes/{id}", "InspectService.GetDataPlane", ""},
	{"GET", "/v1/groups/{group}/upstream-status", "InspectService.GetUpstreamStatus", ""},
	{"GET", "/v1/groups/{group}/resources/{kind}/{id}/description", "InspectService.DescribeObject", ""},
	{"GET", "/v1/groups/{group}/traffic", "TopService.GetTraffic", ""},

	{"GET", "/v1/groups/{group}/resources/{kind}/{id}/text", "ConsoleService.GetObjectText", ""},
	{"POST", "/v1/groups/{group}/check-text", "ConsoleService.CheckText", wholeRequest},
	{"POST", "/v1/groups/{group}/describe-changes", "ConsoleService.DescribeChanges", wholeRequest},
	{"GET", "/v1/groups/{group}/schema", "ConsoleService.GetSchema", ""},
	{"POST", "/v1/groups/{group}/names", "ConsoleService.GetNames", wholeRequest},
	{"POST", "/v1/groups/{group}/check-rollbacks", "ConsoleService.CheckRollbacks", wholeRequest},

	{"POST", "/v1/groups/{group}/plan-promotion", "PromotionService.PlanPromotion", wholeRequest},
	{"GET", "/v1/groups/{group}/resources/{kind}/{id}/promotion-targets", "PromotionService.ListPromotionTargets", ""},
	{"GET", "/v1/variants/{kind}/{id}", "PromotionService.ListVariants", ""},

	{"GET", "/v1/doctor", "DoctorService.Diagnose", ""},
	{"GET", "/v1/debug", "DoctorService.GetDebugInfo", ""},
}

// grpcOnly holds the methods without a route, and why. The OpenAPI document lists them.
var grpcOnly = map[string]string{
	"AdminService.CommitInParts":     "it exists for transactions above the limit of one request",
	"ClusterService.SaveSnapshot":    "it streams a binary file; use `muster backup save`",
	"ClusterService.InspectSnapshot": "it streams a binary file; use `muster backup inspect`",
	"ClusterService.RestoreSnapshot": "it streams a binary file; use `muster backup restore`",
}

// writesRevision holds the methods that can make a revision. They take the parameters of [ParseWait].
var writesRevision = map[string]bool{
	"AdminService.Commit": true, "AdminService.Rollback": true, "AdminService.UpdateGroup": true, "RolloutService.ChangeRollout": true,
	"RevertService.Revert": true,
}

const waitMethod = "FleetService.Wait"

// keyless is the only method that needs no credentials.
const keyless = "AccessService.GetIdentityProvider"

// descriptor panics for a method that the protos lack.
func (rt route) descriptor() protoreflect.MethodDescriptor {
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("muster.v1." + rt.method))
	if err != nil {
		panic(fmt.Sprintf("route %s %s: %v", rt.verb, rt.path, err)) // vet:allow the table is constant
	}
	return d.(protoreflect.MethodDescriptor)
}

// fullMethod returns the name by which gRPC calls the method.
func (rt route) fullMethod() string { return "/muster.v1." + strings.Replace(rt.method, ".", "/", 1) }

// pathParameters returns the names in the path's braces.
func (rt route) pathParameters() (names []string) {
	for segment := range strings.SplitSeq(rt.path, "/") {
		if name, ok := strings.CutPrefix(segment, "{"); ok {
			names = append(names, strings.TrimSuffix(name, "}"))
		}
	}
	return names
}

// fieldOfPath returns the field that a path parameter sets: the request's field of that name, the id
// in that field if it is a message, or else the field of that name in the request's key.
func fieldOfPath(request protoreflect.MessageDescriptor, name string) string {
	switch f := request.Fields().ByName(protoreflect.Name(name)); {
	case f == nil:
		return "key." + name
	case f.Message() != nil:
		return name + ".id"
	}
	return name
}
