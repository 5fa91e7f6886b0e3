package auth

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
)

// stored is a store whose state has two groups and the keys that a test adds.
type stored struct {
	t  *testing.T
	st *state.State
}

func newStored(t *testing.T) *stored {
	s := &stored{t, state.New()}
	for _, g := range []*musterv1.Group{
		{Id: "shop", Name: "The shop", Labels: map[string]string{"team": "a", "env": "prod"}},
		{Id: "pay", Name: "Payments", Labels: map[string]string{"team": "b", "env": "prod"}},
	} {
		s.do(&musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: g}})
	}
	return s
}

func (s *stored) do(cmd *musterv1.Command) {
	s.t.Helper()
	cmd.Time = timestamppb.Now()
	next, result := s.st.Apply(cmd)
	if result.Err != nil {
		s.t.Fatal(result.Err)
	}
	s.st = next
}

// key adds a key whose secret is its name.
func (s *stored) key(name string, g *musterv1.Grant) {
	s.t.Helper()
	if err := CheckGrant(g); err != nil {
		s.t.Fatal(err)
	}
	hash := sha256.Sum256([]byte(name))
	s.do(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
		Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: hash[:], Grant: g}},
	}}})
}

func (s *stored) State() *state.State             { return s.st }
func (s *stored) ReadIndex(context.Context) error { return nil }

func grantOf(t *testing.T, role string, groups ...string) *musterv1.Grant {
	t.Helper()
	r, err := ParseRole(role)
	if err != nil {
		t.Fatal(err)
	}
	return &musterv1.Grant{Role: musterv1.Role(r), Groups: groups, AllGroups: len(groups) == 0}
}

// ask calls a method through the interceptors and returns the group that the method got, and the
// error.
func ask(t *testing.T, a *Authenticator, key, method string, request proto.Message) (group string, err error) {
	t.Helper()
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("x-api-key", key))
	request = proto.Clone(request)
	if streams(t, method) {
		return group, a.Stream(nil, &messages{ctx: ctx, left: []proto.Message{request}}, &grpc.StreamServerInfo{FullMethod: method}, func(_ any, ss grpc.ServerStream) error {
			got := request.ProtoReflect().New().Interface()
			err := ss.RecvMsg(got)
			group = groupOf(got)
			return err
		})
	}
	_, err = a.Unary(ctx, request, &grpc.UnaryServerInfo{FullMethod: method}, func(_ context.Context, got any) (any, error) {
		group = groupOf(got)
		return nil, nil
	})
	return group, err
}

func methodOf(t *testing.T, name string) protoreflect.MethodDescriptor {
	t.Helper()
	service, method, _ := strings.Cut(strings.TrimPrefix(name, "/"), "/")
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + "." + method))
	if err != nil {
		t.Fatal(err)
	}
	return d.(protoreflect.MethodDescriptor)
}

func streams(t *testing.T, method string) bool {
	d := methodOf(t, method)
	return d.IsStreamingClient() || d.IsStreamingServer()
}

// Every method: the weakest role for all groups that may call it, and the weakest role for the
// group of the request; - where a role for a group never does.
const methodTable = `
AdminService/GetGroup          viewer  viewer
AdminService/ListGroups        viewer  viewer
AdminService/CreateGroup       editor  -
AdminService/UpdateGroup       editor  editor
AdminService/DeleteGroup       editor  editor
AdminService/Commit            editor  editor
AdminService/CommitInParts     editor  editor
AdminService/Rollback          editor  editor
AdminService/GetResource       viewer  viewer
AdminService/ListResources     viewer  viewer
AdminService/ListRevisions     viewer  viewer
AdminService/DiffRevisions     viewer  viewer
AdminService/GetServerInfo     viewer  viewer
FleetService/ListDataPlanes    viewer  viewer
FleetService/Wait              viewer  viewer
FleetService/ListGroupSummaries  viewer viewer
FleetService/WatchGroupSummaries viewer viewer
FleetService/ForgetDataPlane   editor  editor
ClusterService/ListPeers       viewer  viewer
ClusterService/GetClusterStatus viewer viewer
ClusterService/JoinCluster     admin   -
ClusterService/RemovePeer      admin   -
ClusterService/TransferLeader  admin   -
ClusterService/RotateAtRestKey admin   -
ClusterService/SaveSnapshot    admin   -
ClusterService/InspectSnapshot admin   -
ClusterService/RestoreSnapshot admin   -
AuthorityService/GetAuthorityStatus admin -
AuthorityService/RotateAuthority admin -
AuthorityService/RetireAuthority admin -
AccessService/CreateApiKey     admin   -
AccessService/ListApiKeys      admin   -
AccessService/RevokeApiKey     admin   -
AccessService/RotateApiKey     admin   -
AccessService/SignIn           viewer  viewer
AccessService/WhoAmI           viewer  viewer
RolloutService/GetRollout      viewer  viewer
RolloutService/ChangeRollout   editor  editor
DoctorService/Diagnose         viewer  viewer
DoctorService/GetDebugInfo     admin   -
ConsoleService/GetObjectText   viewer  viewer
ConsoleService/CheckText       viewer  viewer
ConsoleService/DescribeChanges viewer  viewer
ConsoleService/GetSchema       viewer  viewer
ConsoleService/GetNames        viewer  viewer
ConsoleService/CheckRollbacks  viewer  viewer
AccessService/GetQuota         viewer  viewer
AccessService/SetQuota         admin   -
AccessService/CanI             viewer  viewer
AccessService/ListAuditRecords viewer  viewer
JoinTokenService/CreateJoinToken  admin admin
JoinTokenService/ListJoinTokens   admin admin
JoinTokenService/RevokeJoinToken  admin admin
JoinTokenService/RevokeCertificates admin admin
JoinTokenService/ReadmitCertificates admin admin
JoinTokenService/ListRevocations  admin admin
InspectService/TraceRequest       viewer viewer
InspectService/GetDataPlane       viewer viewer
InspectService/DescribeObject     viewer viewer
InspectService/GetUpstreamStatus  viewer viewer
RevertService/Revert              editor editor
PromotionService/PlanPromotion    editor editor
PromotionService/ListPromotionTargets viewer viewer
PromotionService/ListVariants     viewer viewer
AcmeService/ListAcmeNames         viewer viewer
AcmeService/RenewAcmeName         editor editor
AcmeService/ExportAcmeSsls        admin  -
AcmeService/ResetAcmeAccount      admin  -
AcmeService/ForgetAcmeRecords     admin  -
TopService/GetTraffic             viewer viewer
`

func TestAuthenticator_EveryMethodRoleAndGroup(t *testing.T) {
	store := newStored(t)
	for _, role := range RoleNames() {
		store.key(role, grantOf(t, role))
		store.key(role+"-of-shop", grantOf(t, role, "shop"))
	}
	a := New(Config{Keys: NewKeys(), Store: store})
	rank := func(role string) int { r, _ := ParseRole(role); return r.rank() }
	listed := map[string]bool{"/muster.v1.AccessService/GetIdentityProvider": true} // needs no role
	for line := range strings.Lines(strings.TrimSpace(methodTable)) {
		cells := strings.Fields(line)
		method := "/muster.v1." + cells[0]
		listed[method] = true
		for _, role := range RoleNames() {
			for _, group := range []string{"shop", "The shop", "pay", "Payments", "nowhere"} {
				typ, err := protoregistry.GlobalTypes.FindMessageByName(methodOf(t, method).Input().FullName())
				if err != nil {
					t.Fatal(err)
				}
				request := typ.New()
				named := nameGroup(request)
				if named && cells[0] != "AdminService/CreateGroup" {
					setGroup(request.Interface(), group)
				}
				if update, ok := request.Interface().(*musterv1.UpdateGroupRequest); ok {
					update.UpdateMask = []string{"description"}
				}

				got, err := ask(t, a, role, method, request.Interface())
				if want := rank(role) >= rank(cells[1]); want != (err == nil) || err == nil && got != groupOf(request.Interface()) {
					t.Errorf("%s of all groups calls %s for %s: %q, %v", role, cells[0], group, got, err)
				}

				got, err = ask(t, a, role+"-of-shop", method, request.Interface())
				own := strings.HasSuffix(group, "shop")
				switch {
				case cells[2] == "-":
					if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), "that requires role "+cells[1]+" for all groups") {
						t.Errorf("%s of shop calls %s: %v", role, cells[0], err)
					}
				case rank(role) < rank(cells[2]):
					if status.Code(err) != codes.PermissionDenied || !strings.Contains(err.Error(), "that requires role "+cells[2]) {
						t.Errorf("%s of shop calls %s for %s: %v", role, cells[0], group, err)
					}
				case named && !own: // the method goes on with a group that does not exist
					if err != nil || got != noGroup {
						t.Errorf("%s of shop calls %s for %s: %q, %v", role, cells[0], group, got, err)
					}
				default:
					if err != nil || named && got != "shop" {
						t.Errorf("%s of shop calls %s for %s: %q, %v", role, cells[0], group, got, err)
					}
				}
			}
		}
	}
	for method := range needs {
		if strings.HasPrefix(method, "/muster.v1.") && !listed[method] {
			t.Errorf("%s is not in the table", method)
		}
	}
}

func TestAuthenticator_RequestsThatNeedMore(t *testing.T) {
	store := newStored(t)
	rules := grantOf(t, "viewer", "shop")
	for _, rule := range []string{"write:routes", "delete:stream_routes", "reveal:ssls"} {
		r, err := ParseRule(rule)
		if err != nil {
			t.Fatal(err)
		}
		rules.Rules = append(rules.Rules, r)
	}
	store.key("rules", rules)
	store.key("viewer", grantOf(t, "viewer", "shop"))
	store.key("reader", grantOf(t, "secrets-reader", "shop"))
	store.key("editor", grantOf(t, "editor", "shop"))
	store.key("all", grantOf(t, "editor"))
	labelled := grantOf(t, "editor", "x")
	labelled.Groups, labelled.Labels = nil, map[string]string{"team": "a"}
	store.key("labelled", labelled)
	a := New(Config{Keys: NewKeys(), Store: store})

	put := func(r *musterv1.Resource) *musterv1.Change {
		return &musterv1.Change{Action: &musterv1.Change_Put{Put: r}}
	}
	del := func(kind musterv1.Kind) *musterv1.Change {
		return &musterv1.Change{Action: &musterv1.Change_Delete{Delete: &musterv1.ResourceKey{Kind: kind, Id: "x"}}}
	}
	commit := func(changes ...*musterv1.Change) *musterv1.CommitRequest {
		return &musterv1.CommitRequest{Group: "shop", Changes: changes}
	}
	route := put(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r"}}})
	service := put(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "s"}}})
	reveal := func(kinds ...musterv1.Kind) *musterv1.ListResourcesRequest {
		return &musterv1.ListResourcesRequest{Group: "shop", Kinds: kinds, RevealSecrets: true}
	}
	update := func(change func(*musterv1.Group), mask ...string) *musterv1.UpdateGroupRequest {
		g := &musterv1.Group{Id: "shop", Name: "The shop", Labels: map[string]string{"team": "a", "env": "prod"}}
		change(g)
		return &musterv1.UpdateGroupRequest{Group: g, UpdateMask: mask}
	}
	for _, c := range []struct {
		what, method string
		request      proto.Message
		may          string // the keys that may do it
	}{
		{"write a route", "Commit", commit(route), "rules editor all labelled"},
		{"write a route and a service", "Commit", commit(route, service), "editor all labelled"},
		{"delete a stream route", "Commit", commit(del(musterv1.Kind_KIND_STREAM_ROUTE)), "rules editor all labelled"},
		{"delete a route", "Commit", commit(del(musterv1.Kind_KIND_ROUTE)), "editor all labelled"},
		{"commit nothing", "Commit", commit(), "rules editor all labelled"},
		{"only abort a rollout", "Commit", &musterv1.CommitRequest{Group: "shop", Now: true}, "editor all labelled"},
		{"roll back", "Rollback", &musterv1.RollbackRequest{Group: "shop"}, "editor all labelled"},
		{"write a route and abort a rollout", "Commit", &musterv1.CommitRequest{Group: "shop", Now: true, Changes: commit(route).GetChanges()}, "editor all labelled"},
		{"the same in parts", "CommitInParts", &musterv1.CommitInPartsRequest{Part: &musterv1.CommitRequest{Group: "shop", Now: true, Changes: commit(route).GetChanges()}}, "editor all labelled"},
		{"write a route in parts", "CommitInParts", &musterv1.CommitInPartsRequest{Part: commit(route)}, "rules editor all labelled"},
		{"write a service in parts", "CommitInParts", &musterv1.CommitInPartsRequest{Part: commit(service)}, "editor all labelled"},
		{"reveal everything", "ListResources", reveal(), "reader editor all labelled"},
		{"reveal certificates", "ListResources", reveal(musterv1.Kind_KIND_SSL), "rules reader editor all labelled"},
		{"reveal a consumer", "GetResource", &musterv1.GetResourceRequest{Group: "shop", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_CONSUMER, Id: "x"}, RevealSecrets: true}, "reader editor all labelled"},
		{"describe the group", "UpdateGroup", update(func(g *musterv1.Group) { g.Name = "x" }, "description"), "editor all labelled"},
		{"replace the group", "UpdateGroup", update(func(g *musterv1.Group) { g.Description = "x" }), "editor all labelled"},
		{"rename the group", "UpdateGroup", update(func(g *musterv1.Group) { g.Name = "Payments" }, "name"), "all"},
		{"label the group", "UpdateGroup", update(func(g *musterv1.Group) { g.Labels["team"] = "b" }), "all"},
	} {
		var may []string
		for _, key := range []string{"viewer", "rules", "reader", "editor", "all", "labelled"} {
			if _, err := ask(t, a, key, "/muster.v1.AdminService/"+c.method, c.request); err == nil {
				may = append(may, key)
			}
		}
		if got := strings.Join(may, " "); got != c.may {
			t.Errorf("%s: %q may, want %q", c.what, got, c.may)
		}
	}
}

// A later part must not bring what the first may not.
func TestAuthenticator_ChecksEachPart(t *testing.T) {
	store := newStored(t)
	g := grantOf(t, "viewer", "shop")
	g.Rules = []*musterv1.Rule{{Verb: "write", Kind: "route"}}
	store.key("ci", g)
	part := func(r *musterv1.Resource) proto.Message {
		return &musterv1.CommitInPartsRequest{Part: &musterv1.CommitRequest{Group: "shop", Changes: []*musterv1.Change{{Action: &musterv1.Change_Put{Put: r}}}}}
	}
	route := part(&musterv1.Resource{Kind: &musterv1.Resource_Route{Route: &musterv1.Route{Id: "r"}}})
	service := part(&musterv1.Resource{Kind: &musterv1.Resource_Service{Service: &musterv1.Service{Id: "s"}}})
	ctx := metadata.NewIncomingContext(t.Context(), metadata.Pairs("x-api-key", "ci"))
	var errs []codes.Code
	_ = New(Config{Keys: NewKeys(), Store: store}).Stream(nil, &messages{ctx: ctx, left: []proto.Message{route, route, service}},
		&grpc.StreamServerInfo{FullMethod: "/muster.v1.AdminService/CommitInParts"}, func(_ any, ss grpc.ServerStream) error {
			for range 3 {
				errs = append(errs, status.Code(ss.RecvMsg(&musterv1.CommitInPartsRequest{})))
			}
			return nil
		})
	if got := fmt.Sprint(errs); got != "[OK OK PermissionDenied]" {
		t.Error(got)
	}
}

func TestAuthenticator_WrongKeysAreSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := New(Config{Keys: testKeys()})
		call := func(ip, key, method string) time.Duration {
			began := time.Now()
			ctx := peer.NewContext(t.Context(), &peer.Peer{Addr: &net.TCPAddr{IP: net.ParseIP(ip), Port: 1}})
			_, _ = a.Unary(metadata.NewIncomingContext(ctx, metadata.Pairs("x-api-key", key)), nil, &grpc.UnaryServerInfo{FullMethod: method},
				func(context.Context, any) (any, error) { return nil, nil })
			return time.Since(began)
		}
		const list, health = "/muster.v1.AdminService/ListGroups", "/grpc.health.v1.Health/Check"
		var waited time.Duration
		for i := range 40 {
			waited += call(fmt.Sprintf("2001:db8::%d", i+1), "wrong", list)
		}
		if waited < 25*time.Second || waited > 40*time.Second {
			t.Errorf("40 wrong keys from one network took %s", waited)
		}
		for what, d := range map[string]time.Duration{
			"a right key":        call("2001:db8::1", "viewer-key", list),
			"a health check":     call("2001:db8::1", "wrong", health),
			"another address":    call("2001:db8:1::1", "wrong", list),
			"an address of IPv4": call("192.0.2.1", "wrong", list),
		} {
			if d != 0 {
				t.Errorf("%s waits %s", what, d)
			}
		}
		time.Sleep(time.Minute)
		if d := call("2001:db8::1", "wrong", list); d != 0 {
			t.Errorf("a minute later a wrong key waits %s", d)
		}
	})
}

func TestKeyThrottle_IsBounded(t *testing.T) {
	b := newKeyThrottle()
	now := time.Now()
	for i := range 3 * throttleAddresses {
		b.delay(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), now)
	}
	if n := b.next.Len(); n != throttleAddresses {
		t.Errorf("%d addresses are remembered", n)
	}
	for range 1000 {
		if d := b.delay(netip.MustParseAddr("192.0.2.1"), now); d > throttleLongest {
			t.Fatalf("an answer is held back for %s", d)
		}
	}
}

func TestAuthenticator_TakeUsed(t *testing.T) {
	store := newStored(t)
	store.key("ci", grantOf(t, "viewer", "shop"))
	a := New(Config{Keys: NewKeys(), Store: store})
	for range 3 {
		if _, ok := a.authenticate("ci"); !ok {
			t.Fatal("the key does not work")
		}
	}
	used := a.TakeUsed()
	if len(used) != 1 || [32]byte(used[0]) != sha256.Sum256([]byte("ci")) {
		t.Fatalf("used: %x", used)
	}
	store.do(&musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
		Change: &musterv1.ChangeApiKeysCommand_Used{Used: &musterv1.ApiKeysUsedCommand{Sha256: used, At: timestamppb.Now()}},
	}}})
	if a.authenticate("ci"); len(a.TakeUsed()) != 0 {
		t.Error("a use within the hour is recorded again")
	}
}

// The decision about a call must not be felt beside a commit, which takes a millisecond.
func BenchmarkAuthenticator_Unary(b *testing.B) {
	t := &testing.T{}
	store := newStored(t)
	store.key("all", grantOf(t, "editor"))
	store.key("shop", grantOf(t, "editor", "shop"))
	a := New(Config{Keys: testKeys(), Store: store})
	for _, key := range []string{"editor-key", "all", "shop"} {
		b.Run(key, func(b *testing.B) {
			ctx := metadata.NewIncomingContext(b.Context(), metadata.Pairs("x-api-key", key))
			info := &grpc.UnaryServerInfo{FullMethod: "/muster.v1.AdminService/Commit"}
			next := func(context.Context, any) (any, error) { return nil, nil }
			for b.Loop() {
				if _, err := a.Unary(ctx, &musterv1.CommitRequest{Group: "shop"}, info, next); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
