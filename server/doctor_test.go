package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// finding returns the worst finding of a check.
func (n *node) finding(check string) string {
	n.t.Helper()
	d, err := doctorService{s: n.srv}.Diagnose(n.t.Context(), &musterv1.DiagnoseRequest{})
	if err != nil {
		n.t.Fatal(err)
	}
	for _, f := range d.GetFindings() {
		if f.GetCheck() == check {
			return f.GetSeverity().String() + " " + f.GetMessage()
		}
	}
	return ""
}

func TestDoctor_SecretsPassOnlyAfterTheLeadersLookup(t *testing.T) {
	t.Parallel()
	dir, cfg := t.TempDir(), testConfig(t)
	cfg.SecretsFile = filepath.Join(dir, "secrets.yaml")
	managers := fmt.Appendf(nil, "managers: [{name: files/1, groups: [g], directory: %s}]", dir)
	if err := errors.Join(os.WriteFile(cfg.SecretsFile, managers, 0o600), os.WriteFile(filepath.Join(dir, "net"), []byte("10.0.0.0/8"), 0o600)); err != nil {
		t.Fatal(err)
	}
	n := start(t, cfg)
	n.group("g")
	want := func(check, prefix string) {
		t.Helper()
		if got := n.finding(check); !strings.HasPrefix(got, prefix) {
			t.Errorf("%s: %q, want %q", check, got, prefix)
		}
	}
	want("secrets", "SEVERITY_OK")

	route := routeOf("r", "pay", "/pay")
	config, _ := structpb.NewStruct(map[string]any{"whitelist": []any{"$secret://files/1/net"}})
	route.GetRoute().Plugins = map[string]*structpb.Struct{"ip-restriction": config}
	if _, err := n.admin.Commit(n.ctx(), &musterv1.CommitRequest{Group: "g", Changes: []*musterv1.Change{put(serviceOf("pay", 8080)), put(route)}}); err != nil {
		t.Fatal(err)
	}
	if got := n.finding("secrets"); n.srv.secretsTerm.Load() == 0 && !strings.Contains(got, "not checked") { // a slow run may see the first lookup
		t.Errorf("before a lookup: %s", got)
	}
	if err := n.srv.lookUpSecrets(t.Context()); err != nil {
		t.Fatal(err)
	}
	want("secrets", "SEVERITY_OK")

	n.srv.fleet.Dependencies().Report("", "vault-token", "vault/1", errors.New("refused"))
	want("dependencies", "SEVERITY_WARNING vault-token vault/1")
}

func TestDoctor_AManagersCertificateForAnotherNameFailsWithEveryLeader(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	renew := func(name string) string {
		pair := testcert.New(t, 365*24*time.Hour, "", name)
		write("cert", pair.Cert)
		write("key", pair.Key)
		return strings.TrimSpace(pair.Cert)
	}
	write("secrets.yaml", fmt.Sprintf("managers: [{name: files/1, groups: [g], directory: %s}]", dir))
	c := startTrio(t, func(cfg *Config) { cfg.SecretsFile = filepath.Join(dir, "secrets.yaml") })
	good, n := renew("*.example.com"), c.nodes[0]
	n.group("g")
	n.commit("g", put(&musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: &musterv1.Ssl{
		Id: "shop", Snis: []string{"shop.example.com", "example.com"}, Cert: "$secret://files/1/cert", Key: "$secret://files/1/key",
	}}}))
	if got := c.nodes[c.leader()].finding("certificates"); got != "SEVERITY_WARNING no certificate of ssl/shop covers example.com" {
		t.Errorf("certificates: %s", got)
	}

	renew("*.example.org")
	for range 2 {
		leader, follower := c.nodes[c.leader()], c.followers()[0]
		_ = leader.srv.lookUpSecrets(t.Context()) // the doctor has the error
		testwait.Until(t, "the doctor fails", func() bool {
			got := follower.finding("secrets")
			return strings.HasPrefix(got, "SEVERITY_FAILURE") && strings.Contains(got, "the new certificate of ssl/shop does not cover shop.example.com")
		})
		g, _ := leader.srv.store.State().Group("g")
		if cert, _ := g.View().Secret("$secret://files/1/cert"); strings.TrimSpace(cert) != good {
			t.Error("the certificate was taken")
		}
		if err := leader.srv.store.TransferLeader(t.Context(), follower.srv.cfg.ServerID); err != nil {
			t.Fatal(err)
		}
		testwait.Until(t, "the follower leads", follower.srv.leads)
		_ = leader.srv.lookUpSecrets(t.Context()) // it forgets what it reported
	}
}
