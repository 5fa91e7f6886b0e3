//go:build e2e

package e2e

import (
	"archive/zip"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/raftstore"
	"github.com/musterhq/muster/test/e2e/control"
	"github.com/musterhq/muster/test/internal/pebble"
)

func TestACME_ATenantGetsOnlyItsOwnNames(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "").withGateway()
	c.obtain(shopName)
	c.setManagers(issuerEntry("ca", c.ca, ""),
		fmt.Sprintf(`{name: acme/own, groups: [tenant], acme: {url: %q, ca_file: %q, accept_terms: true, names: ["*.tenant.test"], max_names: 2}}`, c.ca.URL, c.ca.CAFile))
	c.run("group", "create", "tenant")
	c.with(c.startGateway(t, "tenant"))
	keyOf := func(role string) *control.API {
		api := *c.API
		api.Key = strings.TrimSpace(c.run("api-key", "create", "tenant-"+role, "--role", role, "-g", "tenant"))
		return &api
	}
	editor, viewer, admin := keyOf("editor"), keyOf("viewer"), keyOf("admin")
	for _, name := range []string{"a.tenant.test", "b.tenant.test"} { // the second replaces the first
		_, err := editor.CLI(t.Context(), acmeSSL("own", "own", name), "apply", "-g", "tenant", "-")
		c.check(err)
		c.awaitState(name, stateIssued, "")
	}
	if out, err := viewer.CLI(t.Context(), "", "acme", "status", "-A"); err != nil || !strings.Contains(out, "b.tenant.test") || strings.Contains(out, shopName) {
		t.Errorf("the tenant's status: %v\n%s", err, out)
	}

	mocking := func(text string) string {
		return fmt.Sprintf("routes: [{id: key, uri: /key, plugins: {mocking: {response_example: %q}}}]", text)
	}
	for _, refused := range []struct {
		api                  *control.API
		command, stdin, want string
	}{
		{editor, "acme status -g default", "", "default"},
		{editor, "acme renew -g default " + shopName, "", "default"},
		{editor, "acme renew -g tenant " + shopName, "", shopName},
		{viewer, "acme renew -g tenant b.tenant.test", "", "viewer"},
		{admin, "acme export -g default", "", "admin"},
		{admin, "acme export -g tenant", "", "admin"},
		{admin, "acme reset own --yes", "", "admin"},
		{admin, "acme forget own --yes", "", "admin"},
		{editor, "apply -g tenant -", acmeSSL("other", "ca", shopName), "issuer"},
		{editor, "apply -g tenant -", acmeSSL("other", "own", shopName), shopName},
		{editor, "apply -g tenant -", acmeSSL("own", "own", "c.tenant.test"), "max_names"},
		{editor, "apply -g tenant -", mocking("$secret://acme/own/b.tenant.test"), "acme/own"},
	} {
		out, stderr, err := refused.api.CLIOutputs(t.Context(), refused.stdin, strings.Fields(refused.command)...)
		if err == nil || !strings.Contains(out+stderr, refused.want) {
			t.Errorf("muster %s with %q: %v, want a refusal with %q\n%s", refused.command, refused.stdin, err, refused.want, out)
		}
	}

	const reference = "$acme://own/b.tenant.test"
	if _, err := editor.CLI(t.Context(), mocking(reference), "apply", "-g", "tenant", "--wait", "-"); err == nil {
		if _, body, err := c.fleet[1].get(t.Context(), "b.tenant.test/key"); err != nil || strings.Contains(body, "-----") {
			t.Errorf("a plugin with %s: %v: %s", reference, err, body)
		}
	}
	for _, accepted := range []bool{true, false} { // once an hour
		if _, err := editor.CLI(t.Context(), "", "acme", "renew", "-g", "tenant", "b.tenant.test"); (err == nil) != accepted {
			t.Errorf("a renewal that should be accepted (%t): %v", accepted, err)
		}
	}
}

func TestACME_NoKeyIsShownOrStoredInPlaintext(t *testing.T) {
	c := startAcmeCluster(t, startCA(t, pebble.Config{}), 1, "", "--log-level", "debug", "--snapshot-threshold", "4", "--snapshot-interval", "1s").withGateway()
	const failing = pebble.Unreachable + ".example.test"
	c.apply(acmeSSL("failing", "ca", failing))
	c.renew(shopName, c.obtain(shopName))
	c.awaitState(failing, stateFailing, "")

	// An unencrypted backup has all keys, including the account's.
	backup := c.run("backup", "save", "--plaintext", "-")
	st, err := raftstore.ReadSnapshot(strings.NewReader(backup))
	c.check(err)
	keys := regexp.MustCompile(`-----BEGIN [A-Z ]*PRIVATE KEY-----\n[\w+/=\n]+-----END [A-Z ]+-----\n`).FindAllString(backup, -1)
	if !slices.Contains(keys, st.ACMERecord("ca", "").GetKey()) || !slices.Contains(keys, st.ACMERecord("ca", shopName).GetKey()) {
		t.Fatalf("the %d keys found in a backup lack the account's or the certificate's", len(keys))
	}
	forms := []string{"PRIVATE KEY"}
	for _, text := range keys {
		block, _ := pem.Decode([]byte(text))
		forms = append(forms, string(block.Bytes), strings.Split(text, "\n")[2], base64.StdEncoding.EncodeToString([]byte(text))[:200])
	}
	search := func(where, text string) {
		for _, form := range forms {
			if strings.Contains(text, form) {
				t.Errorf("%s has a private key", where)
			}
		}
	}
	searchFiles := func(where string, files fs.FS) {
		c.check(fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type().IsRegular() {
				var text []byte
				text, err = fs.ReadFile(files, name)
				search(where+": "+name, string(text))
			}
			return err
		}))
	}

	for _, command := range []string{
		"dump --reveal-secrets", "get ssls -o json --reveal-secrets", "history -o json", "audit -o json", "acme status -A -o json", "doctor -o json", "dp status -o json",
	} {
		out, stderr, _ := c.CLIOutputs(t.Context(), "", strings.Fields(command)...) // some report the failing name by their exit code
		search("muster "+command, out+stderr)
		if out == "" {
			t.Errorf("muster %s printed only: %s", command, stderr)
		}
	}
	c.run("debug", "bundle", c.path("bundle.zip"))
	bundle, err := zip.OpenReader(c.path("bundle.zip"))
	c.check(err)
	defer bundle.Close()
	searchFiles("the debug bundle", bundle)
	server := c.cluster.Members[0]
	server.Kill()
	search("the server's log", server.Output())
	searchFiles("the server's disk", os.DirFS(c.path(server.ID)))
}
