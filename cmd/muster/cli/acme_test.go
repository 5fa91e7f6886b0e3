package cli

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/musterhq/muster/internal/claim"
	"github.com/musterhq/muster/internal/testcert"
	"github.com/musterhq/muster/internal/testwait"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// fakeAcme stands for the leader's work on certificates. The fakeServer's lock guards it.
type fakeAcme struct {
	pair testcert.Pair
	// overtakes is how many of the next dry runs, and of the next writes, a delivery precedes.
	overtakes map[bool]int
	burst     int // of deliveries each time, if more than one
	// pending is how many more listings have a pending name, and failing whether they have a failing one.
	pending  int
	failing  bool
	scripted bool
	// expired makes the pending name one that has expired, and whose order is under way.
	expired bool
}

// option is one of: claim, deliver, deliveries, many-deliveries, names-pending, names-expired, names-failing.
func (a *fakeAcme) option(store *fakeStore, name string) error {
	switch name {
	case "claim": // the admin API has no issuers, and would refuse a new name
		ssl := &musterv1.Ssl{Id: "shop", Snis: []string{"shop.example.com"}, Acme: "le", Labels: map[string]string{"team": "a"}}
		r := &musterv1.Resource{Kind: &musterv1.Resource_Ssl{Ssl: ssl}}
		resource.Normalize(r)
		return deliver(store, a.pair, &musterv1.Change{Action: &musterv1.Change_Put{Put: r}})
	case "deliver":
		return deliver(store, a.pair)
	case "deliveries":
		a.overtakes = map[bool]int{true: 2, false: 3}
	case "many-deliveries":
		a.overtakes, a.burst = map[bool]int{false: 1}, 10
	case "names-pending", "names-expired":
		a.scripted, a.pending, a.failing, a.expired = true, 1, false, name == "names-expired"
	case "names-failing":
		a.scripted, a.failing = true, true
	default:
		return fmt.Errorf("unknown option %q", name)
	}
	return nil
}

// deliver commits a new secret for shop.example.com in the group default, as the leader does with a certificate.
func deliver(store *fakeStore, pair testcert.Pair, changes ...*musterv1.Change) error {
	c := claim.Claim{Issuer: "le", Name: "shop.example.com"}
	g, _ := store.State().Group("default")
	secret := claim.Secret{Source: claim.Issued, Thumbprint: rand.Text(), Cert: pair.Cert, Key: pair.Key}
	res, _ := store.Apply(context.Background(), &musterv1.Command{ // vet:allow no deadline, it is a map
		Author: "muster", Time: timestamppb.New(noon),
		Command: &musterv1.Command_Commit{Commit: &musterv1.CommitCommand{Group: "default", Changes: changes, Secrets: map[string]string{c.Ref(): secret.Encode()}}},
	})
	if after, _ := store.State().Group("default"); after.Revision() == g.Revision() {
		return fmt.Errorf("the delivery made no revision: %w", res.Err)
	}
	return nil
}

func (a *fakeAcme) intercept(store *fakeStore, req any, next grpc.UnaryHandler) grpc.UnaryHandler {
	var resp any
	var err error
	switch req := req.(type) {
	case *musterv1.CommitRequest, *musterv1.RollbackRequest, *musterv1.RevertRequest:
		if dry := req.(interface{ GetDryRun() bool }).GetDryRun(); a.overtakes[dry] > 0 {
			a.overtakes[dry]--
			for range max(a.burst, 1) {
				err = deliver(store, a.pair)
			}
		}
	case *musterv1.ListAcmeNamesRequest:
		if a.scripted {
			resp = a.page(req.GetPageToken())
		}
	}
	if resp == nil && err == nil {
		return next
	}
	return func(context.Context, any) (any, error) { return resp, err }
}

func (a *fakeAcme) page(token string) *musterv1.ListAcmeNamesResponse {
	n := &musterv1.AcmeName{
		Group: "default", Issuer: "le", Name: "shop.example.com", State: musterv1.AcmeState_ACME_STATE_ISSUED,
		ExpiresAt: timestamppb.New(noon.Add(90 * 24 * time.Hour)), NextAttemptAt: timestamppb.New(noon.Add(60 * 24 * time.Hour)),
	}
	if token == "" {
		return &musterv1.ListAcmeNamesResponse{Names: []*musterv1.AcmeName{n}, NextPageToken: "2"}
	}
	n.Name = "www.example.com"
	switch {
	case a.failing:
		n.State, n.Reason, n.ExpiresAt, n.NextAttemptAt = musterv1.AcmeState_ACME_STATE_FAILING, "CAA forbids it\x1b[2J", nil, timestamppb.New(noon.Add(2*time.Minute))
	case a.pending > 0:
		a.pending--
		n.State, n.ExpiresAt, n.NextAttemptAt = musterv1.AcmeState_ACME_STATE_PENDING, nil, nil
		if a.expired {
			n.State, n.Reason = musterv1.AcmeState_ACME_STATE_EXPIRED, claim.OrderRunning
		}
	}
	return &musterv1.ListAcmeNamesResponse{Names: []*musterv1.AcmeName{n}}
}

func TestAcme_ANameWithoutACertificateShowsEverywhereAndItsKeyNowhere(t *testing.T) {
	t.Parallel()
	ca := httptest.NewTLSServer(http.NotFoundHandler()) // nothing is ordered without a data plane
	defer ca.Close()
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	issuers := "managers: [{name: acme/le, groups: [default], acme: {url: '" + ca.URL + "', accept_terms: true, names: ['*.example.com']}}]"
	write("secrets.yaml", issuers)
	write("ssl.yaml", "ssls: [{snis: [www.example.com, api.example.com], acme: le}]\nroutes: [{id: r, uri: /, upstream: {nodes: []}}]")
	write("owned.yaml", "ssls: [{id: owned, snis: [shop.example.com], acme: le}]")
	_, said, _ := background(t, dir, nil, "server", "--server-id", "a", "--data-dir", "a", "--bootstrap", "--insecure", "--secrets-file", "secrets.yaml",
		"--admin-addr", "127.0.0.1:0", "--xds-addr", "127.0.0.1:0")
	vars := map[string]string{"MUSTER_API_KEY": said.firstKey(t), "MUSTER_ADDR": said.await(t, `admin on (\S+),`)[1]}
	expect := func(code int, pattern, command string) (stdout string) {
		t.Helper()
		got, stdout, stderr := run(t, dir, vars, strings.Fields(command)...)
		if got != code || !regexp.MustCompile(pattern).MatchString(stdout+stderr) || strings.Contains(stdout+stderr, "PRIVATE KEY") != strings.HasPrefix(command, "acme export") {
			t.Fatalf("muster %s exits with %d, want %d and %q:\n%s%s", command, got, code, pattern, stdout, stderr)
		}
		return stdout
	}
	expectPage := func(path, part string) {
		t.Helper()
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+vars["MUSTER_ADDR"]+path, nil)
		req.Close, req.Header["X-Api-Key"] = true, []string{vars["MUSTER_API_KEY"]}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		if !strings.Contains(string(text), part) || regexp.MustCompile(`muster_stored_certificate|expires_at|PRIVATE KEY`).Match(text) {
			t.Fatalf("%s lacks %s, or has a key or the expiry of a placeholder:\n%s", path, part, text)
		}
	}
	expect(0, "", "group create default")
	expect(0, "no problem", "lint ssl.yaml")
	expect(0, `(?s)created.*\nno certificate yet for api.example.com, www.example.com; wait with: muster acme status --wait -g default\n`, "apply ssl.yaml")
	expect(0, `(?s)created.*\nno certificate yet for shop.example.com;`, "apply owned.yaml --owner shop")
	for _, command := range []string{"apply", "apply --skip-invalid", "sync", "apply --groups default", "sync --groups default --waves 1"} {
		expect(0, `unchanged.*\s*.*\s*no certificate yet for shop.example.com`, command+" owned.yaml --owner shop")
		expect(0, `"names_without_certificate": \[\s*"shop.example.com"\s*\]`, command+" owned.yaml --owner shop -o json")
	}
	expect(7, `api.example.com is pending: no data plane`, "acme status --wait --timeout 1ms")
	expect(0, `acme/le +self-signed`, "get ssls")
	expect(0, `acme/le +self-signed +shop`, "get ssl/owned")
	expect(0, `acme: le`, "dump --reveal-secrets")
	expect(0, `"acme": "le"`, "get --reveal-secrets -o json")
	expect(0, `no change|unchanged`, "diff -f ssl.yaml")
	expect(0, `www.example.com`, "trace https://www.example.com/ -o json")
	expectPage("/metrics", `muster_acme_names{group="default",issuer="le",state="pending"} 3`)
	expectPage("/v1/groups/default/resources/ssl/owned/description", "shop.example.com")
	expectPage("/v1/groups/default/resources/ssl/owned/text", "acme: le")
	expectPage("/groups/default/apisix/admin/ssls", `"acme":"le"`)
	expect(5, `--owner shop`, "acme renew shop.example.com")
	expect(3, `no enabled ssl`, "acme renew other.example.com")

	write("secrets.yaml", "managers: []")
	testwait.Until(t, "the names fail", func() bool { return strings.Contains(expect(0, "", "acme status"), "failing") })
	expectPage("/metrics", `muster_acme_names{group="default",issuer="le",state="failing"} 3`)
	if found := expect(7, `3 names .* failing at issuer le, with only a self-signed certificate: `, "doctor"); strings.Contains(found, "not checked:") {
		t.Errorf("doctor says:\n%s", found)
	}

	write("secrets.yaml", issuers)
	write("ssl.yaml", expect(0, `(?s)owners \["shop"\].*api.example.com has only a self-signed`, "acme export"))
	write("owned.yaml", expect(0, `shop.example.com has only a self-signed`, "acme export --owner shop"))
	expect(0, `(?m)^ssl/\S+ updated\ngroup`, "apply ssl.yaml")
	expect(0, `account stays, because ssls still have 1 name`, "acme forget le --yes")
	expect(0, `ssl/owned updated`, "apply owned.yaml --owner shop")
	expect(0, `No ssl has acme`, "acme status -A --wait")
	expect(2, `and the account of issuer le without confirmation`, "acme forget le")
	expect(2, `muster acme reset le --yes`, "acme reset le")
}

func TestSync_AWatchReportsNoFailureForDeliveries(t *testing.T) {
	t.Parallel()
	srv, err := startFakeServer()
	if err != nil {
		t.Fatal(err)
	}
	defer srv.stop()
	dir, vars := t.TempDir(), map[string]string{"MUSTER_ADDR": srv.addr, "MUSTER_API_KEY": "alice-key"}
	srv.acme.pair = testcert.New(t, time.Hour, "shop", "shop.example.com")
	run(t, dir, vars, "group", "create", "default")
	if err := errors.Join(srv.option("claim"), srv.option("deliveries"), os.WriteFile(filepath.Join(dir, "a.yaml"), []byte("consumers: [{username: a}]"), 0o600)); err != nil {
		t.Fatal(err)
	}
	out, said, stop := background(t, dir, vars, "sync", "a.yaml", "--kind", "consumer", "--watch")
	out.await(t, "consumer/a created")
	stop()
	if strings.Contains(said.String(), "Error") {
		t.Error(said)
	}
}
