package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/openid"
	"github.com/musterhq/muster/test/e2e/ports"
)

// TestDev_RefusalsPrintTheFlags applies a file that needs variables and a discovery document, and each time restarts
// muster dev with what the refusal prints.
func TestDev_RefusalsPrintTheFlags(t *testing.T) {
	t.Setenv("TRIAL_CLIENT", "sesame")
	t.Setenv("TRIAL_KEY", "ann-key")
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprint(w, openid.Placeholder)
	}))
	defer provider.Close()
	offset, err := ports.Offset(7443, 7943, 7180)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := `
consumers: [{username: ann, plugins: {key-auth: {key: $env://TRIAL_KEY}}}]
routes:
  - id: app
    uri: /app/*
    upstream: {nodes: {"127.0.0.1:7180": 1}}
    plugins:
      openid-connect: {discovery: "` + provider.URL + `/.well-known/openid-configuration", client_id: app, client_secret: $env://TRIAL_CLIENT, redirect_uri: /app/back}
`
	if err := os.WriteFile(filepath.Join(dir, "app.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	dev := []string{"dev", "--data-dir", "data", "--api-key", "trial", "--gateways", "0", "--listen-offset", strconv.Itoa(offset)}
	vars := map[string]string{"MUSTER_ADDR": "127.0.0.1:" + strconv.Itoa(7443+offset), "MUSTER_API_KEY": "trial"}
	printedFlag := regexp.MustCompile(`muster dev (--\S+ [^\s)]+)`)

	for _, want := range []string{"--secret-variables TRIAL_CLIENT,TRIAL_KEY", "--discovery-hosts " + provider.URL, ""} {
		stdout, _, stop := background(t, dir, nil, dev...)
		stdout.await(t, `bootstrap envoy`)
		code, _, said := run(t, dir, vars, "apply", "app.yaml")
		stop()
		got := ""
		if m := printedFlag.FindStringSubmatch(said); m != nil {
			got = m[1]
		}
		if got != want || (code == 0) != (want == "") {
			t.Fatalf("with %q, apply ended with %d and printed the flag %q, want %q:\n%s", dev, code, got, want, said)
		}
		dev = append(dev, strings.Fields(got)...)
	}

	code, _, said := run(t, dir, nil, append(dev, "--secrets-file", "secrets.yaml")...)
	if code != cmdline.ExitInvalid || !strings.Contains(said, "variables: [NAME]") {
		t.Errorf("with both sources of secrets: %d\n%s", code, said)
	}
}

func TestDev_OffersSingleSignOn(t *testing.T) {
	provider := httptest.NewServer(http.NotFoundHandler())
	defer provider.Close()
	offset, err := ports.Offset(7443, 7943, 7180)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	file := "issuer: " + provider.URL + "\nclient_id: muster\nroles: [{members_of: [ops], role: viewer, all_groups: true}]\n"
	if err := os.WriteFile(filepath.Join(dir, "oidc.yaml"), []byte(file), 0o600); err != nil {
		t.Fatal(err)
	}
	stdout, _, _ := background(t, dir, nil, "dev", "--data-dir", "data", "--gateways", "0", "--listen-offset", strconv.Itoa(offset), "--oidc-file", "oidc.yaml")
	stdout.await(t, `bootstrap envoy`)

	// The login fails at the provider, which shows that the server has named it.
	vars := map[string]string{"MUSTER_ADDR": "127.0.0.1:" + strconv.Itoa(7443+offset), "XDG_CONFIG_HOME": dir}
	if _, _, said := run(t, dir, vars, "login"); !strings.Contains(said, provider.URL) {
		t.Errorf("the login did not go to %s: %s", provider.URL, said)
	}
}
