package secrets

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// vaultServer answers as Vault's documented API does: kv is an engine of version 2, old one of
// version 1.
func vaultServer(t *testing.T) *httptest.Server {
	answers := map[string]string{
		"/v1/sys/internal/ui/mounts/kv/shop": `{"data": {"path": "kv/", "options": {"version": "2"}}}`,
		"/v1/kv/data/shop/ann":               `{"data": {"data": {"key": "ann-key", "size": 3}, "metadata": {"version": 4}}}`,
		"/v1/sys/internal/ui/mounts/old":     `{"data": {"path": "old/", "options": null}}`,
		"/v1/old/team/ann":                   `{"data": {"key": "old-key"}}`,
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, found := answers[r.URL.Path]
		switch {
		case r.Header.Get("X-Vault-Token") != "the-token":
			w.WriteHeader(http.StatusForbidden)
		case !found:
			w.WriteHeader(http.StatusNotFound)
		default:
			fmt.Fprint(w, answer)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

func write(t *testing.T, name, text string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

func TestLookup(t *testing.T) {
	dir, vault := t.TempDir(), vaultServer(t)
	token, wrong := write(t, dir+"/token", "the-token\n"), write(t, dir+"/wrong", "another")
	// As Kubernetes mounts a Secret.
	write(t, dir+"/mount/..2026/tls.key", "PEM\n")
	write(t, dir+"/outside", "canary")
	for link, target := range map[string]string{"..data": "..2026", "tls.key": "..data/tls.key", "escape": "../outside"} {
		if err := os.Symlink(target, dir+"/mount/"+link); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("SHOP_KEY", "from-env")
	t.Setenv("OTHER_KEY", "canary")
	managers := Managers{File: write(t, dir+"/secrets.yaml", fmt.Sprintf(`managers:
  - {name: vault/1, groups: ["shop*"], vault: {url: %[1]q, mount: kv/shop, token_file: %[2]s}}
  - {name: vault/old, groups: [shop], vault: {url: %[1]q, mount: old, token_file: %[2]s}}
  - {name: vault/wrong, groups: [shop], vault: {url: %[1]q, mount: old, token_file: %[3]s}}
  - {name: vault/down, groups: [shop], vault: {url: "http://127.0.0.1:1", mount: old, token_file: %[2]s}}
  - {name: files/tls, groups: [shop], directory: %[4]s}
  - {name: env, groups: [shop], variables: ["SHOP_*"]}
  - {name: acme/le, groups: [shop], acme: {url: "https://ca.test", accept_terms: true, names: ["*"]}}
`, vault.URL, token, wrong, dir+"/mount"))}
	if err := managers.Check(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ group, ref, want, failure string }{
		{"shop", "$secret://vault/1/ann/key", "ann-key", ""},
		{"shop-2", "$secret://vault/1/ann/key", "ann-key", ""},
		{"shop", "$secret://vault/1/ann/none", "", "no string under this key"},
		{"shop", "$secret://vault/1/ann/size", "", "no string under this key"},
		{"shop", "$secret://vault/1/bob/key", "", "no secret at this path"},
		{"shop", "$secret://vault/1/../../sys/key", "", "must not contain . or .."},
		{"shop", "$secret://vault/1/key", "", "needs a path and a key"},
		{"shop", "$secret://vault/old/team/ann/key", "old-key", ""},
		{"shop", "$secret://vault/wrong/team/ann/key", "", "refuses the servers' token"},
		{"shop", "$secret://vault/down/team/ann/key", "", "cannot be reached"},
		{"shop", "$secret://files/tls/tls.key", "PEM", ""},
		{"shop", "$secret://files/tls/escape", "", "file does not exist"},
		{"shop", "$secret://files/tls/../outside", "", "file does not exist"},
		{"shop", "$secret://files/tls/..data", "", "not a regular file"},
		{"shop", "$env://SHOP_KEY", "from-env", ""},
		{"shop", "$ENV://SHOP_KEY", "from-env", ""},
		{"shop", "$env://SHOP_NONE", "", "not set"},
		{"shop", "$env://OTHER_KEY", "", "may not read"},
		{"blog", "$env://SHOP_KEY", "", "no secret manager env for this group"},
		{"blog", "$secret://files/tls/tls.key", "", "no secret manager files/tls for this group"},
		{"shop", "$secret://acme/le/SHOP_KEY", "", "no secret manager acme/le for this group"},
		{"shop", "$secret://none/1/key", "", "no secret manager none/1 for this group"},
	} {
		t.Run(c.group+" "+strings.ReplaceAll(c.ref, "/", "|"), func(t *testing.T) {
			found, failed := managers.Lookup(t.Context(), c.group, []string{c.ref})
			if found[c.ref] != c.want || len(found)+len(failed) != 1 {
				t.Errorf("found %q, failed %v", found, failed)
			}
			if c.failure != "" && (failed[c.ref] == nil || !strings.Contains(failed[c.ref].Error(), c.failure)) {
				t.Errorf("failed with %v, want %q", failed[c.ref], c.failure)
			}
		})
	}
}

func TestCheck_RefusesFaultyFiles(t *testing.T) {
	for text, want := range map[string]string{
		`managers: [{name: vault/1, groups: [a]}]`:                                                             "needs one of vault",
		`managers: [{name: files/a, directory: /x}]`:                                                           "no group may use it",
		`managers: [{name: files, groups: [a], directory: /x}]`:                                                "two words with a slash",
		`managers: [{name: files/a, groups: [a], variables: [X]}]`:                                             "required for the manager env",
		`managers: [{name: files/a, groups: ["["], directory: /x}]`:                                            "not a pattern",
		`managers: [{name: files/a, groups: [a], directory: /x}, {name: files/a, groups: [b], directory: /x}]`: "twice",
		`managers: [{name: v/1, groups: [a], vault: {url: "http://vault:8200", mount: kv, token_file: t}}]`:    "must be https",
		`managers: [{name: v/1, groups: [a], vault: {url: "https://vault", token_file: t}}]`:                   "mount is missing",
		`managers: [{name: v/1, groups: [a], vaults: {}}]`:                                                     "vaults not found",
	} {
		err := Managers{File: write(t, filepath.Join(t.TempDir(), "secrets.yaml"), text)}.Check()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", text, err, want)
		}
	}
}

func TestIssuers(t *testing.T) {
	const valid = `url: "https://ca.test/dir", accept_terms: true, names: [a.test]`
	for fields, want := range map[string]string{
		valid: "<nil>",
		valid + ", dns_command: /bin/update, dns_wait: 0s":                         "<nil>",
		valid + ", dns_wait: 5s":                                                   "dns_wait needs dns_command",
		valid + ", eab_key_id: k":                                                  "need each other",
		valid + ", max_names: -1":                                                  "max_names",
		valid + ", serves: x":                                                      "serves not found",
		`url: "http://ca.test/dir", accept_terms: true, names: [a.test]`:           "https URL",
		`url: "https://ca.test/dir", names: [a.test]`:                              "accept_terms",
		`url: "https://ca.test/dir", accept_terms: true`:                           "allows no name",
		`url: "https://ca.test/dir", accept_terms: true, names: ["*example.test"]`: "is neither a DNS name",
		`url: "https://ca.test", accept_terms: true, names: ["*"], dns_command: x`: "list the zones",
	} {
		file := write(t, filepath.Join(t.TempDir(), "secrets.yaml"), "managers: [{name: acme/le, groups: [a*], acme: {"+fields+"}}]")
		issuers, err := Managers{File: file}.Issuers()
		if !strings.Contains(fmt.Sprint(err), want) || err == nil && (!issuers["le"].Serves("ab") || issuers["le"].Serves("b")) {
			t.Errorf("%s: %v, want %q", fields, err, want)
		}
	}
}
