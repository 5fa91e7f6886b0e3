package cli

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/raftstore"
)

// machine is a directory in which servers and commands run.
type machine struct {
	t    *testing.T
	dir  string
	vars map[string]string
	xds  string // of the server that started last
}

func newMachine(t *testing.T) *machine {
	return &machine{t: t, dir: t.TempDir(), vars: map[string]string{}}
}

func serverArgs(flags ...string) []string {
	return append([]string{"server", "--server-id", "a", "--data-dir", "a", "--bootstrap", "--admin-addr", "127.0.0.1:0", "--xds-addr", "127.0.0.1:0"}, flags...)
}

// server starts server a, to which later commands go.
func (m *machine) server(flags ...string) (said *lines, stop func() int) {
	m.t.Helper()
	_, said, stop = background(m.t, m.dir, nil, serverArgs(flags...)...)
	addrs := said.await(m.t, `admin on (\S+), xDS on (\S+)\.`)
	m.vars["MUSTER_ADDR"], m.vars["MUSTER_CA_FILE"], m.xds = "https://"+addrs[1], "a/tls/ca.pem", addrs[2]
	if m.vars["MUSTER_API_KEY"] == "" {
		m.vars["MUSTER_API_KEY"] = said.firstKey(m.t)
	}
	return said, stop
}

// says runs a command, which must end with a code and say something. It returns stdout.
func (m *machine) says(code int, want string, args ...string) string {
	m.t.Helper()
	got, stdout, stderr := run(m.t, m.dir, m.vars, args...)
	if got != code || !strings.Contains(stdout+stderr, want) {
		m.t.Fatalf("muster %s: exit code %d, want %d and %q:\n%s%s", strings.Join(args, " "), got, code, want, stdout, stderr)
	}
	return stdout
}

func (m *machine) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) write(name, text string) {
	m.t.Helper()
	m.must(os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
}

func (m *machine) read(name string) string {
	m.t.Helper()
	text, err := os.ReadFile(filepath.Join(m.dir, name))
	m.must(err)
	return string(text)
}

// holds reports whether a file, or one below a directory, holds a text.
func (m *machine) holds(name, text string) (found bool) {
	m.must(filepath.WalkDir(filepath.Join(m.dir, name), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		found = found || bytes.Contains(content, []byte(text))
		return err
	}))
	return found
}

const annsSecret = "the-secret-of-ann"

func (m *machine) storeSecret() {
	m.write("ann.yaml", "consumers:\n- username: ann\n  plugins: {key-auth: {key: "+annsSecret+"}}\n")
	m.says(0, "", "group", "create", "default")
	m.says(0, "", "apply", "-f", "ann.yaml")
}

func wrapFlags(wrap, unwrap string) []string {
	return []string{"--at-rest-wrap-command", wrap, "--at-rest-unwrap-command", unwrap}
}

func TestServer_EncryptsByDefault(t *testing.T) {
	m := newMachine(t)
	_, stop := m.server()
	m.storeSecret()
	stop()
	if m.holds("a", annsSecret) || m.holds("a/raft", "spiffe://muster") {
		t.Error("a secret or the authority is on disk in clear")
	}
	key := m.read("a/at-rest.key")
	m.must(os.Rename(filepath.Join(m.dir, "a/at-rest.key"), filepath.Join(m.dir, "moved.key")))
	m.says(cmdline.ExitInvalid, "it is encrypted, and there is no", serverArgs()...)
	m.says(cmdline.ExitInvalid, "typo.key", serverArgs("--at-rest-key-file", "typo.key")...)

	moved := []string{"--at-rest-key-file", "moved.key"}
	for _, c := range []struct{ wrap, unwrap, want string }{
		{"base64", "", "must be set together"},
		{"cat", "cat", "leaves the key in plaintext"},
		{"base64", "cat", "differs from the original"},
		{"cat missing", "cat", "exit status 1: cat: missing"},
	} {
		m.says(cmdline.ExitInvalid, c.want, serverArgs(slices.Concat(moved, wrapFlags(c.wrap, c.unwrap))...)...)
		if m.read("moved.key") != key {
			t.Fatalf("%+v changed the key file", c)
		}
	}
	for range 2 { // the first start wraps, the second unwraps
		_, stop = m.server(slices.Concat(moved, wrapFlags("base64", "base64 -d"))...)
		m.says(0, annsSecret, "dump", "--reveal-secrets")
		stop()
	}
	if m.holds(".", "AGE-SECRET-KEY") {
		t.Error("the key is on disk in clear")
	}
	m.says(cmdline.ExitInvalid, "give its passphrase or commands", serverArgs(moved...)...)
}

func TestServer_LeavesPlaintextUntilAsked(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	old, err := raftstore.Open(raftstore.Config{DataDir: filepath.Join(m.dir, "a", "raft"), ServerID: "a", Bootstrap: true})
	m.must(err)
	m.must(old.Close())
	said, stop := m.server()
	said.await(t, "the data directory is not encrypted")
	m.storeSecret()
	if stop(); !m.holds("a", annsSecret) {
		t.Error("the version before could not read the directory")
	}
	m.write("phrase", "correct horse\n")
	said, stop = m.server("--at-rest-passphrase-file", "phrase")
	said.await(t, "wrapped=true")
	m.says(0, annsSecret, "dump", "--reveal-secrets")
	stop()
	m.vars["MUSTER_AT_REST_PASSPHRASE"] = "wrong horse"
	m.says(cmdline.ExitInvalid, "unwrap it", serverArgs()...)
}

func TestSnapshot_EncryptedOpensElsewhere(t *testing.T) {
	t.Parallel()
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	key, err := age.GenerateX25519Identity()
	m := newMachine(t)
	m.must(err)
	m.server()
	m.storeSecret()
	m.says(cmdline.ExitInvalid, "or --plaintext", "backup", "save", "clear.snap")
	m.says(cmdline.ExitInvalid, "cannot be combined", "backup", "save", "clear.snap", "--plaintext", "--recipient", key.Recipient().String())
	m.says(0, "is not encrypted", "backup", "save", "--plaintext", "clear.snap")
	m.says(0, "is not encrypted", "backup", "inspect", "clear.snap")
	m.says(cmdline.ExitInvalid, "--recipient is empty", "backup", "save", "x", "--recipient", "")
	m.says(cmdline.ExitInvalid, "not an age public key", "backup", "save", "x", "--recipient", key.String())
	m.says(0, "saved", "backup", "save", "key.snap", "--recipient", key.Recipient().String())
	m.vars[snapshotPassphraseEnv] = "correct horse"
	piped, saved := m.says(0, "", "backup", "save", "-"), m.read("key.snap")
	if !m.holds("clear.snap", annsSecret) || strings.Contains(piped+saved, annsSecret) {
		t.Error("the secret is not in the snapshot in clear, and only there")
	}

	m = newMachine(t)
	m.server("--insecure")
	m.vars["MUSTER_ADDR"], m.vars["MUSTER_CA_FILE"] = strings.TrimPrefix(m.vars["MUSTER_ADDR"], "https://"), ""
	for name, text := range map[string]string{"key": key.String(), "phrase": "correct horse\n", "key.snap": saved, "cut.snap": saved[:len(saved)-1], "phrase.snap": piped} {
		m.write(name, text)
	}
	m.says(cmdline.ExitInvalid, "key.snap is encrypted", "backup", "restore", "key.snap", "--yes")
	m.says(cmdline.ExitInvalid, "another key or passphrase", "backup", "restore", "phrase.snap", "--yes", "--identity-file", "key")
	m.says(cmdline.ExitInvalid, "cut.snap", "backup", "restore", "cut.snap", "--yes", "--identity-file", "key")
	m.says(0, "default", "backup", "inspect", "phrase.snap", "--passphrase-file", "phrase")
	m.says(0, "restored 1 group", "backup", "restore", "key.snap", "--yes", "--identity-file", "key")
	m.says(0, annsSecret, "dump", "--reveal-secrets")
}

func TestBackupSave_UsesTheServersRecipient(t *testing.T) {
	t.Parallel()
	//lint:ignore SA1019 the type of key that atrest.Generate makes
	key, err := age.GenerateX25519Identity()
	m := newMachine(t)
	m.must(err)
	m.write("backup.key", key.String())
	m.server("--backup-store", "backups", "--backup-recipient", key.Recipient().String())
	m.storeSecret()
	m.says(0, key.Recipient().String(), "backup", "save", "a.snap")
	m.says(cmdline.ExitInvalid, "is encrypted", "backup", "inspect", "a.snap")
	m.says(0, "default", "backup", "inspect", "a.snap", "--identity-file", "backup.key")
}
