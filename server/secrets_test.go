package server

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/atrest"
)

// A secret that stands in a file reaches data planes, follows the file, and is found in no
// revision, answer or file of the server.
func TestServer_LooksUpSecrets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	cfg := testConfig(t)
	if cfg.AtRest, err = atrest.Load(write("age", identity.String())); err != nil {
		t.Fatal(err)
	}
	cfg.SecretsFile = write("secrets.yaml", fmt.Sprintf("managers: [{name: files/1, groups: [g], directory: %s}]", dir))
	n := start(t, cfg)
	n.group("g")
	dp := n.dataPlane("dp-1", "g")

	route := routeOf("r", "pay", "/pay")
	route.GetRoute().Plugins = map[string]*structpb.Struct{"proxy-rewrite": {Fields: map[string]*structpb.Value{
		"headers": structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{
			"set": structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{"x-upstream-token": structpb.NewStringValue("$secret://files/1/token")}}),
		}}),
	}}, "ip-restriction": {Fields: map[string]*structpb.Value{
		"whitelist": structpb.NewListValue(&structpb.ListValue{Values: []*structpb.Value{structpb.NewStringValue("$secret://files/1/net")}}),
	}}, "limit-req": {Fields: map[string]*structpb.Value{ // without nodelay, which is a warning
		"rate": structpb.NewNumberValue(1), "burst": structpb.NewNumberValue(1), "key": structpb.NewStringValue("remote_addr"),
	}}}
	write("net", "10.0.0.0/8")
	req := &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("pay", 8080)), put(route)}}
	if _, err := n.admin.Commit(n.ctx(), req); err == nil || !strings.Contains(err.Error(), "file does not exist") {
		t.Fatalf("without the file: %v", err)
	}
	write("token", "canary-blue\n")
	if _, err := n.admin.Commit(n.ctx(), req); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the data plane has the secret", func() bool { return strings.Contains(dp.text(), "canary-blue") })

	write("token", "canary-green\n")
	if err := n.srv.admin.RefreshSecrets(t.Context()); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the data plane has the new secret", func() bool { return strings.Contains(dp.text(), "canary-green") })

	testwait.Until(t, "there is an audit record of it", func() bool {
		resp, err := musterv1.NewAccessServiceClient(n.conn).ListAuditRecords(n.ctx(), &musterv1.ListAuditRecordsRequest{Authors: []string{"muster"}})
		return err == nil && len(resp.GetRecords()) == 1 && resp.GetRecords()[0].GetDetail() == "new secrets: $secret://files/1/token"
	})

	write("token", "canary\x01red")
	if err := n.srv.admin.RefreshSecrets(t.Context()); err == nil || !strings.Contains(err.Error(), "is not valid for") || strings.Contains(err.Error(), "canary") {
		t.Errorf("a faulty secret: %v", err)
	}
	write("token", "canary-green")
	write("net", "canary-net")
	if err := n.srv.admin.RefreshSecrets(t.Context()); err == nil || !strings.Contains(err.Error(), "whitelist") || strings.Contains(err.Error(), "canary") {
		t.Errorf("a secret that is no address: %v", err)
	}
	write("net", "10.0.0.0/8")
	failing := func(kind string) bool {
		resp, err := musterv1.NewFleetServiceClient(n.conn).ListDataPlanes(n.ctx(), &musterv1.ListDataPlanesRequest{Group: "g"})
		return err == nil && !strings.Contains(resp.String(), "canary") && slices.ContainsFunc(resp.GetFailingDependencies(), func(d *musterv1.FailingDependency) bool {
			return d.GetKind() == kind && d.GetAddress() == "files/1"
		})
	}
	managers := func(directory string) {
		write("secrets.yaml", fmt.Sprintf("managers: [{name: files/1, groups: [g], directory: %s}]", directory))
	}
	managers(filepath.Join(dir, "unmounted"))
	if err := n.srv.admin.RefreshSecrets(t.Context()); err == nil || !failing("secret-manager") {
		t.Errorf("an outage is not reported: %v", err)
	}
	managers(dir)
	if !strings.Contains(dp.text(), "canary-green") {
		t.Error("the last secret does not stay")
	}

	revisions, err := n.admin.ListRevisions(n.ctx(), &musterv1.ListRevisionsRequest{Group: "g"})
	if err != nil || len(revisions.GetRevisions()) != 2 || !strings.Contains(revisions.GetRevisions()[0].GetMessage(), "$secret://files/1/token") {
		t.Errorf("revisions %v, %v", revisions, err)
	}
	objects, err := n.admin.ListResources(n.ctx(), &musterv1.ListResourcesRequest{Group: "g", RevealSecrets: true})
	if err != nil || strings.Contains(revisions.String()+objects.String(), "canary") {
		t.Errorf("an answer holds the secret (%v)", err)
	}

	if err := os.Remove(filepath.Join(dir, "token")); err != nil {
		t.Fatal(err)
	}
	if err := n.srv.admin.RefreshSecrets(t.Context()); err == nil || !strings.Contains(err.Error(), "$secret://files/1/token") || !failing("secret") {
		t.Errorf("a deleted secret is not reported: %v", err)
	}
	testwait.Until(t, "the data plane loses the secret", func() bool { return !strings.Contains(dp.text(), "canary-green") })
	n.commit("g", put(serviceOf("other", 8080)))
	write("net", "10.77.0.0/16") // of the closed route
	if err := n.srv.admin.RefreshSecrets(t.Context()); err == nil || strings.Contains(err.Error(), "files/1/net") {
		t.Errorf("another secret of the route: %v", err)
	}
	write("token", "canary-again")
	if err := n.srv.admin.RefreshSecrets(t.Context()); err != nil {
		t.Fatal(err)
	}
	testwait.Until(t, "the data plane has the restored secret", func() bool { return strings.Contains(dp.text(), "canary-again") })

	for _, emptied := range []string{"", " \n"} {
		write("token", emptied)
		if err := n.srv.admin.RefreshSecrets(t.Context()); err == nil || !strings.Contains(err.Error(), "it is empty") {
			t.Errorf("an emptied secret is not reported: %v", err)
		}
		testwait.Until(t, "the data plane loses the emptied secret", func() bool { return !strings.Contains(dp.text(), "x-upstream-token") })
	}

	if err := filepath.WalkDir(cfg.DataDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		if bytes.Contains(text, []byte("canary")) {
			t.Errorf("%s holds the secret", path)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

func TestServer_MasksSecretAddressesOfDependencies(t *testing.T) {
	t.Parallel()
	dir, cfg := t.TempDir(), testConfig(t)
	cfg.SecretsFile = filepath.Join(dir, "secrets.yaml")
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	identity, _ := age.GenerateX25519Identity()
	for name, text := range map[string]string{
		"age": identity.String(), "url": "http://ann:pw@Canary.test:81/logs",
		"secrets.yaml": fmt.Sprintf("managers: [{name: files/1, groups: [g], directory: %s}]", dir),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var err error
	if cfg.AtRest, err = atrest.Load(filepath.Join(dir, "age")); err != nil {
		t.Fatal(err)
	}
	n := start(t, cfg)
	n.group("g")
	logTo := func(id, uri string) *musterv1.Change {
		r := routeOf(id, "pay", "/"+id)
		r.GetRoute().Plugins = map[string]*structpb.Struct{"http-logger": {Fields: map[string]*structpb.Value{"uri": structpb.NewStringValue(uri)}}}
		return put(r)
	}
	n.commit("g", put(serviceOf("pay", 8080)), logTo("a", "$secret://files/1/url"), logTo("b", "http://plain.test/"))
	n.dataPlane("dp-1", "g", func(c *adsClient, _ *corev3.Node) { // so that Wait lists it
		c.refuse = func(string, *discoveryv3.Resource) string { return "no" }
	})
	testwait.Until(t, "the data plane is connected", func() bool { return n.srv.fleet.Live("g") == 1 })
	fleet := musterv1.NewFleetServiceClient(n.conn)

	overload := &musterv1.FailingDependency{Kind: "gateway", Address: "descriptors", Cause: "raise the limit", Since: timestamppb.Now()}
	n.srv.fleet.SetFailingDependencies("g", "dp-1", []*musterv1.FailingDependency{overload})
	if list, err := fleet.ListDataPlanes(n.ctx(), &musterv1.ListDataPlanesRequest{Group: "g"}); err != nil || !strings.Contains(list.String(), "descriptors") {
		t.Errorf("what a gateway lacks is hidden: %v, %v", list, err)
	}
	n.srv.fleet.SetFailingDependencies("g", "dp-1", []*musterv1.FailingDependency{{Kind: "lua", Address: "code of route/a", Cause: "f:2", Since: timestamppb.Now()}})
	if list, err := fleet.ListDataPlanes(n.ctx(), &musterv1.ListDataPlanesRequest{Group: "g"}); err != nil || !strings.Contains(list.String(), "code of route/a") {
		t.Errorf("failing code is hidden: %v, %v", list, err)
	}
	for _, tt := range []struct{ address, cause, want string }{
		{"http://plain.test", "plain.test responded with 503: busy", "http://plain.test plain.test responded with 503: busy"},
		{"http-logger:9092", "a key, as in broker_list", "http-logger:9092 a key, as in broker_list"},
		{"memory", "overloaded", "memory overloaded"},
		{"connections", "overloaded", "connections overloaded"},
		{"http://canary.test:81", "dial tcp 192.0.2.1:81: connect: connection refused", "*** connection refused"},
		{"https://previous-canary.test", "x509: certificate is valid for canary", "*** see the data plane's log"},
		{"http://lain.tes", "i/o timeout", "*** i/o timeout"},
		{"plain.test:6379,canary.test:6379", "i/o timeout", "*** i/o timeout"},
		{"plain.test:9092", "lookup canary.test: no such host", "*** no such host"},
	} {
		n.srv.fleet.SetFailingDependencies("g", "dp-1", []*musterv1.FailingDependency{{Kind: "k", Address: tt.address, Cause: tt.cause, Since: timestamppb.Now()}})
		list, listErr := fleet.ListDataPlanes(n.ctx(), &musterv1.ListDataPlanesRequest{Group: "g"})
		one, oneErr := musterv1.NewInspectServiceClient(n.conn).GetDataPlane(n.ctx(), &musterv1.GetDataPlaneRequest{Group: "g", Id: "dp-1"})
		stream, waitErr := fleet.Wait(n.ctx(), &musterv1.WaitRequest{Group: "g", Timeout: durationpb.New(0)})
		if err := errors.Join(listErr, oneErr, waitErr); err != nil {
			t.Fatal(err)
		}
		progress, err := stream.Recv()
		if err != nil || len(progress.GetMissing()) != 1 {
			t.Fatalf("waiting: %v, %v", progress, err)
		}
		_, err = stream.Recv()
		var last *musterv1.WaitResponse
		for _, detail := range status.Convert(err).Details() {
			if d, ok := detail.(*musterv1.WaitResponse); ok {
				last = d
			}
		}
		if len(last.GetMissing()) != 1 {
			t.Fatalf("after the timeout: %v, %v", last, err)
		}
		for call, dp := range map[string]*musterv1.DataPlane{
			"list": list.GetDataPlanes()[0], "get": one.GetDataPlane(), "wait": progress.GetMissing()[0], "timeout": last.GetMissing()[0],
		} {
			if d := dp.GetFailingDependencies()[0]; d.GetAddress()+" "+d.GetCause() != tt.want {
				t.Errorf("%s: got %v, want %q", call, d, tt.want)
			}
		}
	}
}
