package server

import (
	"bytes"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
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
		"vi sign-in  ok", "vi reveal g refused vi has role viewer, which may not read secrets of consumers: role secrets-reader may",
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
