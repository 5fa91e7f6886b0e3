package server

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/auth"
)

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

func TestServer_AuditLogsWhoDidWhatAndNoSecret(t *testing.T) {
	t.Parallel()
	var log lockedBuffer
	cfg := testConfig(t)
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	cfg.Keys = auth.NewKeys(auth.NewKey("ann", auth.RoleAdmin, testKey), auth.NewKey("vi", auth.RoleViewer, "viewer-key"))
	n := start(t, cfg)
	n.group("g")
	credential := &musterv1.Resource{Kind: &musterv1.Resource_Consumer{Consumer: &musterv1.Consumer{
		Username: "joe", Plugins: map[string]*structpb.Struct{"key-auth": {Fields: map[string]*structpb.Value{"key": structpb.NewStringValue("joes-secret-key")}}},
	}}}
	n.commit("g", put(credential))
	get := &musterv1.GetResourceRequest{Group: "g", Key: &musterv1.ResourceKey{Kind: musterv1.Kind_KIND_CONSUMER, Id: "joe"}, RevealSecrets: true}
	if resp, err := n.admin.GetResource(n.ctx(), get); err != nil || !strings.Contains(resp.String(), "joes-secret-key") {
		t.Fatalf("%v, %v", resp, err)
	}
	viewer := metadata.AppendToOutgoingContext(t.Context(), "x-api-key", "viewer-key")
	if _, err := n.admin.GetResource(viewer, get); status.Code(err) != codes.PermissionDenied {
		t.Fatal(err)
	}
	if _, err := n.ops.TransferLeader(n.ctx(), &musterv1.TransferLeaderRequest{Id: "srv-9"}); err == nil {
		t.Fatal("leadership went to a server that does not exist")
	}
	// The same is in the state, within a second or two.
	records := &musterv1.ListAuditRecordsResponse{}
	for deadline := time.Now().Add(time.Minute); len(records.GetRecords()) < 7 && time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		var err error
		if records, err = musterv1.NewAccessServiceClient(n.conn).ListAuditRecords(n.ctx(), &musterv1.ListAuditRecordsRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for _, r := range records.GetRecords() {
		got = append(got, strings.TrimSpace(strings.Join([]string{r.GetAuthor(), r.GetAction(), r.GetGroup(), r.GetResult(), r.GetDetail()}, " ")))
	}
	if want := []string{
		"ann sign-in  ok", "ann create-group g ok", "ann commit g ok created consumer/joe", "ann reveal g ok objects consumer/joe",
		"vi sign-in  ok", "vi reveal g refused vi has role viewer, which may not read secrets of consumers; that requires role secrets-reader",
		"ann transfer-leader  failed",
	}; len(got) != len(want) || !strings.HasPrefix(strings.Join(got, "\n"), strings.Join(want, "\n")) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, want := range []string{
		`msg=audit author=ann method=/muster.v1.AdminService/GetResource code=OK peer=127.0.0.1:`,
		`group=g action="reveal secrets"`,
		`msg="call refused" author=vi method=/muster.v1.AdminService/GetResource code=PermissionDenied`,
		`action="transfer leadership" id=srv-9`,
	} {
		if !strings.Contains(log.String(), want) {
			t.Errorf("no %s in the log", want)
		}
	}
	if strings.Contains(log.String(), "joes-secret-key") || strings.Contains(log.String(), testKey) {
		t.Error("a secret is in the log")
	}
	if t.Failed() {
		t.Log(log.String())
	}
}

func TestServer_AuditSummarizesOnlyAManagersEndpoints(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	if _, err := n.admin.CreateGroup(n.ctx(), &musterv1.CreateGroupRequest{Group: &musterv1.Group{Id: "g", Type: state.TypeIngressController}}); err != nil {
		t.Fatal(err)
	}
	commit := func(manager string, services ...*musterv1.Resource) {
		t.Helper()
		group := &musterv1.Group{Id: "g", ManagedBy: &manager}
		if _, err := n.admin.UpdateGroup(n.ctx(), &musterv1.UpdateGroupRequest{Group: group, UpdateMask: []string{state.FieldManagedBy}}); err != nil {
			t.Fatal(err)
		}
		for _, s := range services {
			if _, err := n.admin.Commit(n.ctx(), &musterv1.CommitRequest{Group: "g", Manager: manager, Changes: []*musterv1.Change{put(s)}}); err != nil {
				t.Fatal(err)
			}
		}
	}
	commit("controller", serviceOf("a", 1), serviceOf("a", 2), serviceOf("a", 3), serviceOf("a", 4), serviceOf("b", 5))
	commit("", serviceOf("a", 6), serviceOf("a", 7))

	var revisions []uint64
	testwait.Until(t, "the record of the last commit", func() bool {
		resp, err := musterv1.NewAccessServiceClient(n.conn).ListAuditRecords(n.ctx(), &musterv1.ListAuditRecordsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		revisions = nil
		for _, r := range resp.GetRecords() {
			if r.GetAction() == "commit" {
				revisions = append(revisions, r.GetRevision())
			}
		}
		return slices.Contains(revisions, 7)
	})
	// Revisions 3 and 4 are counted for a later summary.
	if want := []uint64{1, 2, 5, 6, 7}; !slices.Equal(revisions, want) {
		t.Errorf("records of the revisions %v, want %v", revisions, want)
	}
}
