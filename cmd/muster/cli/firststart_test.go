package cli

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/testwait"
)

func TestServer_BootstrapsWhenItListsOnlyItself(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	raft := m.freeAddr()
	_, port, _ := net.SplitHostPort(raft)
	m.server("--raft-addr", raft, "--servers", raft+",localhost:"+port)
	m.soon("signing", "ca", "status")
}

func TestFirstKey_InAFileUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.says(cmdline.ExitInvalid, "first_api_key_file", serverArgs("--first-api-key-file", "missing/key")...)
	_, said, stop := background(t, m.dir, nil, serverArgs("--first-api-key-file", "a/key")...)
	addr := said.await(t, `Console: (https://127\.0\.0\.1:\d+)/console/`)[1]
	key, err := os.ReadFile(filepath.Join(m.dir, "a", "key"))
	m.must(err)
	info, err := os.Stat(filepath.Join(m.dir, "a", "key"))
	m.must(err)
	if info.Mode().Perm() != 0o600 || strings.Contains(said.String(), "mst-") {
		t.Errorf("the key's file has mode %v, and the log is:\n%s", info.Mode(), said)
	}

	m.vars["HOME"] = m.dir
	m.says(0, "saved", "context", "set", "prod", "--addr", addr, "--ca-file", "a/tls/ca.pem", "--api-key-file", "a/key")
	m.soon("signing", "ca", "status")
	m.soon("the first API key still works", "doctor")
	m.says(0, "", "api-key", "create", "other", "--role", "admin", "--all-groups")
	m.says(0, "", "api-key", "rotate", "other", "--overlap", "0")
	m.says(0, "", "group", "list") // the context's key is untouched
	m.says(0, "", "api-key", "rotate", "admin")
	m.soon("the first API key still works", "doctor") // for another day
	m.says(0, `Context "prod" has the new key`, "api-key", "rotate", "admin", "--overlap", "0")
	m.soon("no key from a server's first start is valid", "doctor")
	m.vars["MUSTER_API_KEY"] = string(key)
	m.says(cmdline.ExitDenied, "", "group", "list")

	// The key stays invalid when the server loses its store.
	testwait.Until(t, "the key file marks the key", func() bool {
		text, _ := os.ReadFile(filepath.Join(m.dir, "a", "api-keys.json"))
		return strings.Contains(string(text), "expires_at")
	})
	stop()
	m.must(os.RemoveAll(filepath.Join(m.dir, "a", "raft")))
	said, _ = m.server("--bootstrap=false", "--raft-addr", m.freeAddr())
	said.await(t, "this server has no cluster")
	m.says(cmdline.ExitDenied, "", "cluster", "status")
}

func TestFirstKey_IsPrintedOnlyToATerminal(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	said, _ := m.server()
	info, err := os.Stat(filepath.Join(m.dir, "a", "first-api-key"))
	m.must(err)
	if info.Mode().Perm() != 0o600 || strings.Contains(said.String(), "mst-") {
		t.Errorf("the file has mode %v, and the log is:\n%s", info.Mode(), said)
	}

	terminal, dir := newLines(), t.TempDir()
	env := testEnv(dir, nil, newLines(), terminal)
	env.StderrTTY = true
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() { Run(ctx, serverArgs("--insecure"), env) })
	terminal.await(t, `mst-\S+`)
	if _, err := os.Stat(filepath.Join(dir, "a", "first-api-key")); err == nil {
		t.Error("the key that a terminal has shown is in a file too")
	}
}

func TestFirstKey_OfOneServerIsReportedUntilItIsRevoked(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	_, said, _ := background(t, m.dir, nil, serverArgs("--insecure")...)
	m.vars["MUSTER_API_KEY"], m.vars["MUSTER_ADDR"] = said.firstKey(t), said.await(t, `Console: http://(\S+)/console/`)[1]
	m.soon("the first API key of server a still works", "doctor")
	m.vars["MUSTER_API_KEY"] = strings.TrimSpace(m.says(0, "", "api-key", "create", "ops", "--role", "admin", "--all-groups"))
	m.says(0, "", "api-key", "revoke", "admin")
	m.soon("no key from a server's first start is valid", "doctor")
}

func TestDoctor_WarnsOfARelayOnLoopback(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.server()
	m.soon("signing", "ca", "status")
	token := m.says(0, "Only this machine can use it", "join-token", "create", "--for", "relay")
	m.says(0, "muster setup relay --join-token TOKEN", "join-token", "create", "--for", "relay", "--servers", "north")
	m.says(0, "", "group", "create", "edge")
	m.says(0, "\"agent\"):\n  muster setup gateway --join-token TOKEN --http-addr :80 --https-addr :443 --ops-addr :9902\n", "join-token", "create", "--for", "data-plane", "-g", "edge", "--servers", "north")
	background(t, m.dir, nil, "relay", "--relay-id", "north", "--data-dir", "north", "--xds-addr", "127.0.0.1:0", "--join-token", strings.TrimSpace(token))
	m.soon("relay north listens only on a loopback address", "doctor")
}
