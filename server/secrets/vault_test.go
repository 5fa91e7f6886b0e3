package secrets

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// TestLookup_InARealVault reads both versions of the engine, with a token that may do nothing else.
func TestLookup_InARealVault(t *testing.T) {
	program := os.Getenv("MUSTER_TEST_VAULT")
	if program == "" {
		t.Skip("MUSTER_TEST_VAULT names no Vault: run make test-vault")
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	dir, addr := t.TempDir(), free.Addr().String()
	_ = free.Close()
	command := func(args string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), program, strings.Fields(args)...)
		cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "VAULT_ADDR=http://" + addr, "VAULT_TOKEN=root"}
		return cmd
	}
	server := command("server -dev -dev-no-store-token -dev-root-token-id root -dev-listen-address " + addr)
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Wait() })
	write(t, dir+"/shop.hcl", `path "secret/data/shop/*" {capabilities = ["read"]} path "old/team/*" {capabilities = ["read"]}`)
	deadline := time.Now().Add(2 * time.Minute)
	for _, args := range []string{
		"kv put secret/shop/ann key=first",
		"kv put secret/shop/ann key=second",
		"secrets enable -path old -version 1 kv",
		"kv put old/team/ann key=old",
		"kv put old/others/bob key=canary",
		"policy write shop shop.hcl",
		"kv put secret/shop/deleted key=k",
		"kv delete secret/shop/deleted",
		"token create -policy shop -id the-token -period 90s",
		"token create -policy shop -id fixed -renewable=false",
		"token create -policy shop -id bare -no-default-policy",
	} {
		for out, err := command(args).CombinedOutput(); err != nil; out, err = command(args).CombinedOutput() {
			if time.Now().After(deadline) {
				t.Fatalf("vault %s: %v\n%s", args, err, out)
			}
			time.Sleep(200 * time.Millisecond) // it is starting
		}
	}

	managers := Managers{File: write(t, dir+"/secrets.yaml", fmt.Sprintf(`managers:
  - {name: vault/2, groups: [shop], vault: {url: "http://%[1]s", mount: secret/shop, token_file: %[2]s}}
  - {name: vault/1, groups: [shop], vault: {url: "http://%[1]s", mount: old, token_file: %[2]s}}
`, addr, write(t, dir+"/token", "the-token")))}
	for ref, want := range map[string]string{
		"$secret://vault/2/ann/key":        "second",
		"$secret://vault/2/bob/key":        "no secret at this path",
		"$secret://vault/1/team/ann/key":   "old",
		"$secret://vault/1/others/bob/key": "refuses the servers' token",
	} {
		found, failed := managers.Lookup(t.Context(), "shop", []string{ref})
		if found[ref] != want && !strings.Contains(fmt.Sprint(failed[ref]), want) {
			t.Errorf("%s: %q, %v, want %q", ref, found[ref], failed[ref], want)
		}
	}
	for ref, deleted := range map[string]bool{
		"$secret://vault/2/deleted/key": true, "$secret://vault/2/bob/key": true, "$secret://vault/2/ann/other": true,
		"$secret://vault/1/team/bob/key": true, "$secret://vault/1/others/bob/key": false,
	} {
		if _, failed := managers.Lookup(t.Context(), "shop", []string{ref}); errors.Is(failed[ref], ErrNotFound) != deleted {
			t.Errorf("%s: %v; deleted: %v", ref, failed[ref], deleted)
		}
	}
	for token, want := range map[string]time.Duration{
		"the-token": 30 * time.Second, "root": maxRenewalInterval, "fixed": maxRenewalInterval, "bare": maxRenewalInterval, "unknown": renewalRetry,
	} {
		v := &vault{URL: "http://" + addr, Mount: "old", TokenFile: write(t, dir+"/renewed", token)}
		if wait, err := v.renew(t.Context()); wait != want || (err != nil) != (token == "unknown") {
			t.Errorf("renewing %s: again after %v, %v", token, wait, err)
		}
	}

	must := func(args string) {
		if out, err := command(args).CombinedOutput(); err != nil {
			t.Fatalf("vault %s: %v\n%s", args, err, out)
		}
	}
	must("write sys/quotas/rate-limit/old path=old/ rate=10")
	var refs []string
	for i := range 25 {
		refs = append(refs, fmt.Sprintf("$secret://vault/1/team/%d/key", i))
	}
	_, failed := managers.Lookup(t.Context(), "shop", refs)
	for _, ref := range refs {
		if !errors.Is(failed[ref], ErrNotFound) {
			t.Errorf("under a rate limit: %v", failed[ref])
		}
	}
	must("operator seal")
	if _, failed := managers.Lookup(t.Context(), "shop", refs); errors.Is(failed[refs[0]], ErrNotFound) || !strings.Contains(fmt.Sprint(failed[refs[0]]), "sealed") {
		t.Errorf("while it is sealed: %v", failed[refs[0]])
	}
}
