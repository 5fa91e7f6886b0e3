package auth

import (
	"cmp"
	"maps"
	"slices"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/resource"
)

// scope is where a caller needs the permission for a method.
type scope int

const (
	// inAll needs it for all groups. It is the zero value.
	inAll scope = iota
	// inGroup needs it for the group that the request names.
	inGroup
	// inAny needs any role. Answers leave out the groups that the caller may not see.
	inAny
	// public needs no API key.
	public
)

// need is what a method needs of its caller.
type need struct {
	scope
	Action
}

// needs holds every method of the admin port, by full gRPC name. Others are refused.
var needs = map[string]need{
	"/muster.v1.AdminService/CreateGroup":   {inAll, Action{Write, KindGroup}},
	"/muster.v1.AdminService/GetGroup":      {inGroup, Action{Read, KindGroup}},
	"/muster.v1.AdminService/ListGroups":    {inAny, Action{Read, KindGroup}},
	"/muster.v1.AdminService/UpdateGroup":   {inGroup, Action{Write, KindGroup}},
	"/muster.v1.AdminService/DeleteGroup":   {inGroup, Action{Delete, KindGroup}},
	"/muster.v1.AdminService/Commit":        {inGroup, Action{Write, KindAny}},
	"/muster.v1.AdminService/CommitInParts": {inGroup, Action{Write, KindAny}},
	"/muster.v1.AdminService/Rollback":      {inGroup, Action{Write, KindAny}},
	"/muster.v1.AdminService/GetResource":   {inGroup, Action{Read, KindAny}},
	"/muster.v1.AdminService/ListResources": {inGroup, Action{Read, KindAny}},
	"/muster.v1.AdminService/ListRevisions": {inGroup, Action{Read, KindAny}},
	"/muster.v1.AdminService/DiffRevisions": {inGroup, Action{Read, KindAny}},
	"/muster.v1.AdminService/GetServerInfo": {inAny, Action{Read, KindServer}},

	"/muster.v1.FleetService/ListDataPlanes":  {inGroup, Action{Read, KindDataPlane}}, // or all that the caller may see
	"/muster.v1.FleetService/Wait":            {inGroup, Action{Read, KindDataPlane}},
	"/muster.v1.FleetService/ForgetDataPlane": {inGroup, Action{Write, KindDataPlane}},

	"/muster.v1.FleetService/ListGroupSummaries":  {inAny, Action{Read, KindGroup}},
	"/muster.v1.FleetService/WatchGroupSummaries": {inAny, Action{Read, KindGroup}},
	"/muster.v1.InspectService/TraceRequest":      {inGroup, Action{Read, KindAny}},
	"/muster.v1.InspectService/GetDataPlane":      {inGroup, Action{Read, KindAny}},
	"/muster.v1.InspectService/DescribeObject":    {inGroup, Action{Read, KindAny}},
	"/muster.v1.InspectService/GetUpstreamStatus": {inGroup, Action{Read, KindDataPlane}},

	"/muster.v1.ClusterService/ListPeers":        {inAny, Action{Read, KindServer}},
	"/muster.v1.ClusterService/GetClusterStatus": {inAny, Action{Read, KindServer}},
	"/muster.v1.ClusterService/JoinCluster":      {inAll, Action{Write, KindServer}},
	"/muster.v1.ClusterService/RemovePeer":       {inAll, Action{Delete, KindServer}},
	"/muster.v1.ClusterService/TransferLeader":   {inAll, Action{Write, KindServer}},
	"/muster.v1.ClusterService/RotateAtRestKey":  {inAll, Action{Write, KindServer}},
	"/muster.v1.ClusterService/SaveSnapshot":     {inAll, Action{Read, KindSnapshot}},
	"/muster.v1.ClusterService/InspectSnapshot":  {inAll, Action{Read, KindSnapshot}},
	"/muster.v1.ClusterService/RestoreSnapshot":  {inAll, Action{Write, KindSnapshot}},

	"/muster.v1.AccessService/CreateApiKey": {inAll, Action{Write, KindAPIKey}},
	"/muster.v1.AccessService/ListApiKeys":  {inAll, Action{Read, KindAPIKey}},
	"/muster.v1.AccessService/RevokeApiKey": {inAll, Action{Delete, KindAPIKey}},
	"/muster.v1.AccessService/RotateApiKey": {inAll, Action{Write, KindAPIKey}},
	"/muster.v1.AccessService/CanI":         {inGroup, Action{Read, KindGroup}},
	// The group may be gone. Answers hold what the caller may see.
	"/muster.v1.AccessService/ListAuditRecords": {inAny, Action{Read, KindGroup}},

	"/muster.v1.AccessService/GetIdentityProvider": {scope: public},
	"/muster.v1.AccessService/WhoAmI":              {inAny, Action{Read, KindGroup}},
	"/muster.v1.AccessService/SignIn":              {inAny, Action{Read, KindGroup}},

	"/muster.v1.AccessService/GetQuota": {inGroup, Action{Read, KindQuota}},
	"/muster.v1.AccessService/SetQuota": {inAll, Action{Write, KindQuota}},

	// Without a group in the request the methods decide, by the group of the token.
	"/muster.v1.JoinTokenService/CreateJoinToken": {inGroup, Action{Write, KindJoinToken}},
	"/muster.v1.JoinTokenService/ListJoinTokens":  {inGroup, Action{Read, KindJoinToken}},
	"/muster.v1.JoinTokenService/RevokeJoinToken": {inAny, Action{Delete, KindJoinToken}},

	"/muster.v1.JoinTokenService/ReadmitCertificates": {inGroup, Action{Write, KindJoinToken}},

	"/muster.v1.JoinTokenService/RevokeCertificates": {inGroup, Action{Write, KindRevocation}},
	"/muster.v1.JoinTokenService/ListRevocations":    {inGroup, Action{Read, KindRevocation}},

	"/muster.v1.ConsoleService/GetObjectText":   {inGroup, Action{Read, KindAny}},
	"/muster.v1.ConsoleService/CheckText":       {inGroup, Action{Read, KindAny}},
	"/muster.v1.ConsoleService/DescribeChanges": {inGroup, Action{Read, KindAny}},
	"/muster.v1.ConsoleService/GetSchema":       {inGroup, Action{Read, KindAny}},
	"/muster.v1.ConsoleService/GetNames":        {inGroup, Action{Read, KindAny}},
	"/muster.v1.ConsoleService/CheckRollbacks":  {inGroup, Action{Read, KindAny}},

	"/muster.v1.AuthorityService/GetAuthorityStatus": {inAll, Action{Read, kindCA}},
	"/muster.v1.AuthorityService/RotateAuthority":    {inAll, Action{Write, kindCA}},
	"/muster.v1.AuthorityService/RetireAuthority":    {inAll, Action{Delete, kindCA}},

	"/muster.v1.RolloutService/GetRollout":    {inGroup, Action{Read, KindAny}},
	"/muster.v1.RolloutService/ChangeRollout": {inGroup, Action{Write, KindAny}},

	"/muster.v1.RevertService/Revert": {inGroup, Action{Write, KindAny}},

	// The method checks that the caller may read the source.
	"/muster.v1.PromotionService/PlanPromotion":        {inGroup, Action{Write, KindAny}},
	"/muster.v1.PromotionService/ListPromotionTargets": {inGroup, Action{Read, KindAny}},
	"/muster.v1.PromotionService/ListVariants":         {inAny, Action{Read, KindAny}},

	"/muster.v1.AcmeService/ListAcmeNames":     {inGroup, Action{Read, KindAny}}, // or all that the caller may see
	"/muster.v1.AcmeService/RenewAcmeName":     {inGroup, Action{Write, resource.KindName(musterv1.Kind_KIND_SSL)}},
	"/muster.v1.AcmeService/ExportAcmeSsls":    {inAll, Action{Read, kindIssuer}},
	"/muster.v1.AcmeService/ResetAcmeAccount":  {inAll, Action{Write, kindIssuer}},
	"/muster.v1.AcmeService/ForgetAcmeRecords": {inAll, Action{Delete, kindIssuer}},

	"/muster.v1.TopService/GetTraffic": {inGroup, Action{Read, KindAny}},

	"/muster.v1.DoctorService/Diagnose":     {inAny, Action{Read, KindDataPlane}},
	"/muster.v1.DoctorService/GetDebugInfo": {inAll, Action{Read, KindConnection}},

	// Load balancers have no key, and health reveals nothing about the configuration.
	"/grpc.health.v1.Health/Check": {scope: public},
	"/grpc.health.v1.Health/Watch": {scope: public},
	"/grpc.health.v1.Health/List":  {scope: public},

	"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo":      {inAny, Action{Read, KindServer}},
	"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": {inAny, Action{Read, KindServer}},

	// Channelz shows addresses and traffic of every connection.
	"/grpc.channelz.v1.Channelz/GetTopChannels":   {inAll, Action{Read, KindConnection}},
	"/grpc.channelz.v1.Channelz/GetServers":       {inAll, Action{Read, KindConnection}},
	"/grpc.channelz.v1.Channelz/GetServer":        {inAll, Action{Read, KindConnection}},
	"/grpc.channelz.v1.Channelz/GetServerSockets": {inAll, Action{Read, KindConnection}},
	"/grpc.channelz.v1.Channelz/GetChannel":       {inAll, Action{Read, KindConnection}},
	"/grpc.channelz.v1.Channelz/GetSubchannel":    {inAll, Action{Read, KindConnection}},
	"/grpc.channelz.v1.Channelz/GetSocket":        {inAll, Action{Read, KindConnection}},

	// The client status service shows the configuration of data planes of every group.
	"/envoy.service.status.v3.ClientStatusDiscoveryService/FetchClientStatus":  {inAll, Action{Read, KindConnection}},
	"/envoy.service.status.v3.ClientStatusDiscoveryService/StreamClientStatus": {inAll, Action{Read, KindConnection}},
}

// Known reports whether the admin port has a method, by full gRPC name.
func Known(method string) bool {
	_, known := needs[method]
	return known
}

// refused returns the first action of a request that a grant does not allow in its groups.
func (n need) refused(g *musterv1.Grant, request any) (Action, bool) {
	may := func(a Action) bool { _, ok := permits(g, a); return ok }
	if r, ok := request.(*musterv1.RevertRequest); ok {
		return refusedRevert(g, r)
	}
	changes, writes := changesOf(request)
	if !writes || len(changes) == 0 || may(Action{Write, KindAny}) && may(Action{Delete, KindAny}) {
		writesRaw := func(c *musterv1.Change) bool { return c.GetPut().GetXdsResource() != nil }
		if !may(WriteXDSResources) && slices.ContainsFunc(changes, writesRaw) {
			return WriteXDSResources, true
		}
		changes = nil
		// A repeated apply commits no changes, and must succeed for whoever could make the first.
		_, commits := request.(*musterv1.CommitRequest)
		_, plans := request.(*musterv1.PlanPromotionRequest) // its commit decides about the kinds
		writesSome := func(r *musterv1.Rule) bool { return r.GetVerb() == Write && may(Action{Write, r.GetKind()}) }
		if !may(n.Action) && (!commits && !plans || !slices.ContainsFunc(g.GetRules(), writesSome)) {
			return n.Action, true
		}
	}
	for _, a := range []Action{{Write, KindAny}, {Delete, KindAny}} {
		if putsBack(request) && !may(a) {
			return a, true
		}
	}
	for _, c := range changes {
		a := Action{Write, resource.KindName(resource.KeyOf(c.GetPut()).Kind)}
		if c.GetDelete() != nil {
			a = Action{Delete, resource.KindName(c.GetDelete().GetKind())}
		}
		if !may(a) {
			return a, true
		}
	}
	for _, kind := range revealed(request) {
		if a := (Action{Reveal, kind}); !may(a) {
			return a, true
		}
	}
	return Action{}, false
}

// putsBack reports whether a request may write and delete objects that it does not list: a rollback, or the
// abort of a rollout.
func putsBack(request any) bool {
	switch r := request.(type) {
	case *musterv1.RollbackRequest:
		return true
	case *musterv1.ChangeRolloutRequest:
		return r.GetAction() == musterv1.RolloutAction_ROLLOUT_ACTION_ABORT
	case *musterv1.CommitRequest:
		return r.GetNow()
	case *musterv1.CommitInPartsRequest:
		return r.GetPart().GetNow()
	}
	return false
}

// changesOf returns the changes of a request that has some.
func changesOf(request any) ([]*musterv1.Change, bool) {
	switch r := request.(type) {
	case *musterv1.CommitRequest:
		return r.GetChanges(), true
	case *musterv1.CommitInPartsRequest:
		return r.GetPart().GetChanges(), true
	case *musterv1.TraceRequestRequest:
		return r.GetChanges(), true
	}
	return nil, false
}

// revealed returns the kinds whose secrets a request asks for.
func revealed(request any) []string {
	switch r := request.(type) {
	case *musterv1.GetResourceRequest:
		if r.GetRevealSecrets() {
			return []string{resource.KindName(r.GetKey().GetKind())}
		}
	case *musterv1.ListResourcesRequest:
		if r.GetRevealSecrets() && len(r.GetKinds()) == 0 {
			return []string{KindAny}
		}
		if r.GetRevealSecrets() {
			names := make([]string, len(r.GetKinds()))
			for i, k := range r.GetKinds() {
				names[i] = resource.KindName(k)
			}
			return names
		}
	}
	return nil
}

// reserved returns why a request for a group is only for editors of all groups; empty if it is not.
func reserved(request any, group *musterv1.Group) string {
	r, ok := request.(*musterv1.UpdateGroupRequest)
	if !ok {
		return ""
	}
	replaced := func(field string) bool {
		return len(r.GetUpdateMask()) == 0 || slices.Contains(r.GetUpdateMask(), field)
	}
	name, history := cmp.Or(r.GetGroup().GetName(), group.GetId()), cmp.Or(r.GetGroup().GetHistoryLimit(), state.DefaultHistoryLimit)
	switch {
	case replaced("name") && name != group.GetName(), replaced("labels") && !maps.Equal(r.GetGroup().GetLabels(), group.GetLabels()) && !acceptsOwnUpgrade(r.GetGroup(), group):
		return "changing the name or labels of a group requires role editor for all groups, because they are used to select the group"
	case replaced("history_limit") && history > group.GetHistoryLimit() && group.GetQuota() != nil:
		return "raising the history limit of a group with a quota requires role editor for all groups, because history uses storage"
	}
	return ""
}
