package admin

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/server/auth"
	"github.com/musterhq/muster/server/fleet"
	"github.com/musterhq/muster/server/xds"
)

// apply applies a command of somebody.
func (h *harness) apply(author string, cmd *musterv1.Command) {
	h.t.Helper()
	cmd.Author, cmd.Time = author, timestamppb.Now()
	if res := h.store.commit(cmd); res.Err != nil {
		h.t.Fatal(res.Err)
	}
}

// alpha is the group of the caller in tests of tenants.
func (h *harness) alpha() {
	h.apply("al-admin", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{
		Id: "alpha", Name: "Alpha & Co", Labels: map[string]string{"team": "a"},
	}}})
	h.apply("al-admin", &musterv1.Command{Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: "alpha", Changes: []*musterv1.Change{put(serviceOf("service", "a.example.com")), put(routeOf("route", "service", "/a"))},
	}}})
}

// tenants has the groups alpha and bravo. The keys of alpha are their roles' names.
func tenants(t *testing.T) *harness {
	h := newHarness(t)
	h.alpha()
	h.apply("secret-admin", &musterv1.Command{Command: &musterv1.Command_CreateGroup{CreateGroup: &musterv1.Group{
		Id: "bravo", Name: "Bravo Ltd", Description: "secret-desc", Labels: map[string]string{"team": "secret-team"}, ControlPlaneKeyPrefix: "/secret-prefix",
	}}})
	h.apply("secret-admin", &musterv1.Command{RequestId: "r1", Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{
		Group: "bravo", Message: "secret-message", Changes: []*musterv1.Change{put(serviceOf("service", "secret-node")), put(serviceOf("secret-service"))},
	}}})
	for i, group := range []string{"alpha", "bravo"} {
		h.fleet.Published(group, fleet.Version{Epoch: 1, Revision: 1})
		name := []string{"al", "secret"}[i]
		for id, node := range []string{"gateway", name + "-gateway"} {
			stream := &xds.Stream{ID: uint64(2*i + id), Group: group, Node: node}
			h.fleet.Connected(stream)
			if id == 0 {
				h.fleet.Disconnected(stream, nil)
			}
		}
		for _, refused := range []string{group, name + "-misspelt"} {
			h.fleet.TurnedAway(slog.New(slog.DiscardHandler))(&xds.Stream{Group: refused, Node: name + "-turned-away"}, errors.New(name+" is refused"))
		}
	}
	records, err := proto.Marshal(&musterv1.AuditRecords{Records: []*musterv1.AuditRecord{
		{At: timestamppb.Now(), Author: "al-admin", Action: "commit", Group: "alpha"}, {Author: "secret-admin", Action: "commit", Group: "bravo"},
		{At: timestamppb.Now(), Author: "secret-key", Action: "get-group", Group: "alpha", Outsider: true},
		{Author: "secret-admin", Action: "delete-group", Group: "gone"}, {Author: "secret-admin", Action: "save-snapshot"},
	}})
	if err != nil {
		t.Fatal(err)
	}
	h.apply("srv-1", &musterv1.Command{Command: &musterv1.Command_AddAudit{AddAudit: &musterv1.AuditBatch{Records: records}}})
	authority, err := join.NewAuthority("muster", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	kept, _ := authority.Kept()
	for _, change := range []*musterv1.ChangeJoiningCommand{
		{Change: &musterv1.ChangeJoiningCommand_Authority{Authority: kept}},
		{Change: &musterv1.ChangeJoiningCommand_CreateToken{CreateToken: &musterv1.JoinToken{ // fill guesses this hash
			Sha256: make([]byte, 32), Role: musterv1.JoinRole_JOIN_ROLE_DATA_PLANE, Group: "bravo", ExpiresAt: timestamppb.New(time.Now().Add(time.Hour)),
		}}},
	} {
		h.apply("secret-admin", &musterv1.Command{Command: &musterv1.Command_ChangeJoining{ChangeJoining: change}})
	}
	key := func(name string, g *musterv1.Grant) {
		hash := sha256.Sum256([]byte(name))
		h.apply("ann", &musterv1.Command{Command: &musterv1.Command_ChangeApiKeys{ChangeApiKeys: &musterv1.ChangeApiKeysCommand{
			Change: &musterv1.ChangeApiKeysCommand_Create{Create: &musterv1.ApiKey{Name: name, Sha256: hash[:], Grant: g}},
		}}})
	}
	for _, role := range auth.RoleNames() {
		r, _ := auth.ParseRole(role)
		key(role, &musterv1.Grant{Role: musterv1.Role(r), Groups: []string{"alpha"}})
	}
	key("labelled", &musterv1.Grant{Role: musterv1.Role_ROLE_ADMIN, Labels: map[string]string{"team": "a"}})
	key("secret-key", &musterv1.Grant{Role: musterv1.Role_ROLE_ADMIN, Groups: []string{"bravo"}})
	return h
}

// fill sets fields of a request at random. Texts are what a caller might guess.
func fill(t *rapid.T, m protoreflect.Message, depth int) {
	texts := rapid.SampledFrom([]string{"", "alpha", "bravo", "Bravo Ltd", "service", "route", "gateway", "r1", "team", "write", "name", "labels"})
	value := func(f protoreflect.FieldDescriptor, message func() protoreflect.Value) protoreflect.Value {
		switch f.Kind() {
		case protoreflect.BoolKind:
			return protoreflect.ValueOfBool(rapid.Bool().Draw(t, "bool"))
		case protoreflect.StringKind:
			if f.Name() == "group" && rapid.Bool().Draw(t, "own group") {
				return protoreflect.ValueOfString("alpha")
			}
			return protoreflect.ValueOfString(texts.Draw(t, string(f.Name())))
		case protoreflect.EnumKind:
			return protoreflect.ValueOfEnum(protoreflect.EnumNumber(rapid.IntRange(0, f.Enum().Values().Len()-1).Draw(t, "enum")))
		case protoreflect.Int32Kind:
			return protoreflect.ValueOfInt32(0)
		case protoreflect.Uint32Kind:
			return protoreflect.ValueOfUint32(rapid.Uint32Range(0, 3).Draw(t, "uint32"))
		case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
			return protoreflect.ValueOfUint64(rapid.Uint64Range(0, 3).Draw(t, "uint64"))
		case protoreflect.BytesKind:
			return protoreflect.ValueOfBytes(make([]byte, 32))
		case protoreflect.MessageKind:
			v := message()
			if d, ok := v.Message().Interface().(*durationpb.Duration); ok {
				d.Nanos = 1e6 // of Wait
			} else {
				fill(t, v.Message(), depth+1)
			}
			return v
		}
		return f.Default()
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		always := depth == 0 && (f.Name() == "group" || f.Name() == "part" || f.Name() == "timeout")
		switch {
		case depth > 3, !always && rapid.IntRange(0, 2).Draw(t, "set "+string(f.Name())) > 0:
		case f.IsMap():
			if f.MapValue().Kind() == protoreflect.StringKind {
				m.Mutable(f).Map().Set(protoreflect.ValueOfString("team").MapKey(), protoreflect.ValueOfString(texts.Draw(t, "label")))
			}
		case f.IsList():
			list := m.Mutable(f).List()
			list.Append(value(f, list.NewElement))
		default:
			m.Set(f, value(f, func() protoreflect.Value { return m.NewField(f) }))
		}
	}
}

// call calls any method and returns all that the caller gets to see.
func (h *harness) call(key string, d protoreflect.MethodDescriptor, request proto.Message) string {
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(h.t.Context(), "x-api-key", key), time.Minute)
	defer cancel()
	stream, err := h.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/"+string(d.Parent().FullName())+"/"+string(d.Name()))
	if err != nil {
		return err.Error()
	}
	_ = stream.SendMsg(request) // RecvMsg has the error
	_ = stream.CloseSend()
	typ, err := protoregistry.GlobalTypes.FindMessageByName(d.Output().FullName())
	if err != nil {
		h.t.Fatal(err)
	}
	var seen strings.Builder
	for {
		answer := typ.New().Interface()
		if err := stream.RecvMsg(answer); errors.Is(err, io.EOF) {
			return seen.String()
		} else if err != nil {
			return seen.String() + protojson.Format(status.Convert(err).Proto())
		}
		if seen.WriteString(protojson.Format(answer)); strings.HasPrefix(string(d.Name()), "Watch") {
			return seen.String() // it has no end
		}
	}
}

var spaces = regexp.MustCompile(`\s+`) // protojson varies its spaces

func TestTenants_NoCallReadsOrChangesAnotherGroup(t *testing.T) {
	h := tenants(t)
	var methods []protoreflect.MethodDescriptor
	for _, name := range []string{"AdminService", "FleetService", "ClusterService", "AccessService", "JoinTokenService", "AuthorityService", "ConsoleService", "PromotionService"} {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("muster.v1." + name))
		if err != nil {
			t.Fatal(err)
		}
		for i := range d.(protoreflect.ServiceDescriptor).Methods().Len() {
			methods = append(methods, d.(protoreflect.ServiceDescriptor).Methods().Get(i))
		}
	}
	before, _ := h.store.State().Group("bravo")
	// What lists and reads shows nothing of the other group. These calls work.
	for _, c := range []struct {
		method  string
		request proto.Message
		want    string
	}{
		{"GetGroup", &musterv1.GetGroupRequest{Group: "Alpha & Co"}, "alpha"},
		{"ListGroups", &musterv1.ListGroupsRequest{}, "alpha"},
		{"ListResources", &musterv1.ListResourcesRequest{Group: "alpha"}, "route"},
		{"ListRevisions", &musterv1.ListRevisionsRequest{Group: "alpha"}, "al-admin"},
		{"DiffRevisions", &musterv1.DiffRevisionsRequest{Group: "alpha"}, "route"},
		{"ListDataPlanes", &musterv1.ListDataPlanesRequest{Group: "alpha"}, "al-turned-away"},
		{"ListDataPlanes", &musterv1.ListDataPlanesRequest{AllGroups: true}, "al-gateway"},
		{"ListDataPlanes", &musterv1.ListDataPlanesRequest{AllGroups: true, Compact: true, Facets: true}, `"total":2`},
		{"ListGroupSummaries", &musterv1.ListGroupSummariesRequest{}, `"total":1`},
		{"WatchGroupSummaries", &musterv1.WatchGroupSummariesRequest{}, "al-admin"},
		{"GetClusterStatus", &musterv1.GetClusterStatusRequest{}, `"groups":1`},
		{"ListPeers", &musterv1.ListPeersRequest{}, "srv-1"},
		{"GetServerInfo", &musterv1.GetServerInfoRequest{}, "srv-1"},
		{"ListAuditRecords", &musterv1.ListAuditRecordsRequest{}, "al-admin"},
		{"CanI", &musterv1.CanIRequest{Verb: "read", Kind: "route", Group: "alpha"}, `"allowed":true`},
	} {
		for _, d := range methods {
			if string(d.Name()) != c.method {
				continue
			}
			if seen := spaces.ReplaceAllString(h.call("viewer", d, c.request), ""); !strings.Contains(seen, c.want) || strings.Contains(seen, "secret") || strings.Contains(seen, "bravo") {
				t.Errorf("%s %v: %s", c.method, c.request, seen)
			}
		}
	}
	step := func(t *rapid.T) {
		if _, there := h.store.State().Group("alpha"); !there {
			h.alpha()
		}
		d := rapid.SampledFrom(methods).Draw(t, "method")
		key := rapid.SampledFrom(append(auth.RoleNames(), "labelled", personToken)).Draw(t, "key")
		typ, err := protoregistry.GlobalTypes.FindMessageByName(d.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		request := typ.New()
		fill(t, request, 0)
		seen := h.call(key, d, request.Interface())
		if strings.Contains(seen, "secret-") {
			t.Fatalf("%s calls %s with %v and sees\n%s", key, d.Name(), request, seen)
		}
		// Whoever asks for a group that does not exist gets the same answer.
		for _, hidden := range []string{"bravo", "Bravo Ltd"} {
			real, missing := proto.Clone(request.Interface()), proto.Clone(request.Interface())
			if !regroup(real.ProtoReflect(), hidden) {
				break
			}
			regroup(missing.ProtoReflect(), "nobody")
			got, want := h.call(key, d, real), strings.ReplaceAll(h.call(key, d, missing), "nobody", hidden)
			if spaces.ReplaceAllString(got, "") != spaces.ReplaceAllString(want, "") {
				t.Fatalf("%s calls %s with %v and sees\n%s\nand for a group that does not exist\n%s", key, d.Name(), real, got, want)
			}
		}
		after, _ := h.store.State().Group("Bravo Ltd")
		_, token := h.store.State().JoinToken([32]byte{}, time.Now())
		itsKey, _ := h.store.State().APIKey(sha256.Sum256([]byte("secret-key")))
		if after != before || !token || itsKey == nil || itsKey.ExpiresAt != nil || len(h.fleet.List("bravo", fleet.ListOptions{})) != 2 {
			t.Fatalf("%s calls %s with %v and changes the other group", key, d.Name(), request)
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		for range 20 {
			step(t)
		}
	})
}

func TestCreateGroup_KeysOfAnEarlierGroupDoNotOpenIt(t *testing.T) {
	h := tenants(t)
	create := func(id string) error {
		_, err := h.admin.CreateGroup(h.as(adminKey), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: id}})
		return err
	}
	h.apply("ann", &musterv1.Command{Command: &musterv1.Command_DeleteGroup{DeleteGroup: &musterv1.DeleteGroupCommand{Id: "bravo", Force: true}}})
	wantCode(t, create("bravo"), codes.FailedPrecondition, ReasonRefused)
	if err := create("charlie"); err != nil {
		t.Error(err)
	}
	if _, err := musterv1.NewAccessServiceClient(h.conn).RevokeApiKey(h.as(adminKey), &musterv1.RevokeApiKeyRequest{Name: "secret-key"}); err != nil {
		t.Fatal(err)
	}
	if err := create("bravo"); err != nil {
		t.Error(err)
	}
}

func TestRotateApiKey_TwiceKeepsTheLifetime(t *testing.T) {
	h := tenants(t)
	for i := range byte(2) {
		hash := sha256.Sum256([]byte{i})
		resp, err := h.svc.RotateApiKey(t.Context(), &musterv1.RotateApiKeyRequest{Name: "viewer", Sha256: hash[:], Overlap: durationpb.New(time.Hour)})
		if err != nil || resp.GetKey().GetExpiresAt() != nil {
			t.Fatalf("rotation %d of a key without an end: %v, %v", i, resp, err)
		}
	}
}

func TestRotateApiKey_WithoutOverlapEndsTheKeyWhateverTheClocks(t *testing.T) {
	for _, ahead := range []time.Duration{0, 2 * time.Hour, 365 * 24 * time.Hour} {
		h := newHarness(t)
		works := func(key string) bool { // by a correct clock
			_, err := musterv1.NewAccessServiceClient(h.conn).WhoAmI(h.as(key), &musterv1.WhoAmIRequest{})
			return err == nil
		}
		old, successor := sha256.Sum256([]byte("old")), sha256.Sum256([]byte("new"))
		key := &musterv1.ApiKey{Name: "ci", Sha256: old[:], Grant: &musterv1.Grant{Role: musterv1.Role_ROLE_VIEWER, AllGroups: true}}
		if _, err := h.svc.CreateApiKey(t.Context(), &musterv1.CreateApiKeyRequest{Key: key}); err != nil || !works("old") {
			t.Fatalf("the key does not work: %v", err)
		}
		h.ahead.Store(int64(ahead))
		if _, err := h.svc.RotateApiKey(t.Context(), &musterv1.RotateApiKeyRequest{Name: "ci", Sha256: successor[:]}); err != nil {
			t.Fatal(err)
		}
		if works("old") || !works("new") {
			t.Errorf("%s ahead: the old key works: %t, the new one: %t", ahead, works("old"), works("new"))
		}
	}
}

// regroup sets the group that a request names, and reports whether it can name one.
func regroup(m protoreflect.Message, group string) bool {
	f := m.Descriptor().Fields().ByName("group")
	part := m.Descriptor().Fields().ByName("part")
	switch {
	case part != nil:
		return regroup(m.Mutable(part).Message(), group)
	case f == nil:
		return false
	case f.Message() != nil:
		m.Mutable(f).Message().Interface().(*musterv1.Group).Id = group
	default:
		m.Set(f, protoreflect.ValueOfString(group))
	}
	return true
}
