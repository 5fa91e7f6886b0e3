package cli

import (
	"errors"
	"html"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// startProvider runs test/oidc/provider.mjs and returns its URL.
func startProvider(t *testing.T) string {
	script := os.Getenv("MUSTER_TEST_OIDC")
	if script == "" {
		t.Skip("needs an identity provider: make oidc")
	}
	said, node := newLines(), exec.CommandContext(t.Context(), "node", script)
	node.Stdout, node.Stderr = said, said
	_, err := node.StdinPipe()
	if err := errors.Join(err, node.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Wait() })
	return said.await(t, `issuer (http\S+)\n`)[1]
}

// browse opens a page and sends forms, with what is typed into them, until a page has none. It
// returns that page.
func browse(t *testing.T, page string, typed map[string]string) string {
	t.Helper()
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := browser.Get(page)
	for range 10 {
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		page = string(text)
		action := regexp.MustCompile(`<form[^>]* action="([^"]+)"`).FindStringSubmatch(page)
		if action == nil {
			break
		}
		form := url.Values{}
		for _, input := range regexp.MustCompile(`<input[^>]*\sname="(\w+)"(?: value="([^"]*)")?`).FindAllStringSubmatch(page, -1) {
			if form.Set(input[1], input[2]); input[2] == "" {
				form.Set(input[1], typed[input[1]])
			}
		}
		resp, err = browser.PostForm(html.UnescapeString(action[1]), form)
	}
	return page
}

func TestLogin_AtARealProvider(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "oidc.yaml"), []byte("issuer: "+startProvider(t)+`
client_id: muster
parameters: {prompt: consent}
roles:
  - {members_of: [staff], role: viewer, all_groups: true}
  - {members_of: [shop], role: editor, groups: [shop]}
`), 0o600); err != nil {
		t.Fatal(err)
	}
	_, logged, _ := background(t, dir, nil, strings.Fields("server --server-id a --data-dir a --bootstrap --insecure --admin-addr 127.0.0.1:0 --xds-addr 127.0.0.1:0 --oidc-file oidc.yaml")...)
	addr := logged.await(t, `admin on (\S+),`)[1]
	admin := map[string]string{"MUSTER_ADDR": addr, "MUSTER_API_KEY": logged.firstKey(t)}
	person := map[string]string{"MUSTER_ADDR": addr, "XDG_CONFIG_HOME": dir}
	expect := func(who map[string]string, command string, want int, text string) {
		t.Helper()
		if code, stdout, stderr := run(t, dir, who, strings.Fields(command)...); code != want || !strings.Contains(stdout+stderr, text) {
			t.Errorf("muster %s: exit code %d, want %d and %q\n%s%s", command, code, want, text, stdout, stderr)
		}
	}
	inBrowser := func(as, want string) {
		t.Helper()
		_, said, _ := background(t, dir, person, "login", "--device=false")
		page, _ := url.Parse(said.await(t, `  (http\S+)\n`)[1])
		if got := browse(t, page.Query().Get("redirect_uri")+"?code=x&state=other", nil); !strings.Contains(got, "not the login") {
			t.Errorf("an answer with another state: %s", got)
		}
		if got := browse(t, page.String(), map[string]string{"login": as, "password": "x"}); !strings.Contains(got, "back to the terminal") {
			t.Fatal(got)
		}
		said.await(t, want)
	}
	expect(admin, "group create shop", cmdline.ExitOK, "")
	expect(admin, "group create pay", cmdline.ExitOK, "")

	inBrowser("eve+guests", `oidc:eve@example.org has no role.*lists the groups "guests"`)
	expect(person, "group list", cmdline.ExitDenied, "muster login")

	inBrowser("ann+staff+shop", `Signed in as oidc:ann@example.org: viewer of all groups; editor of shop\.`)
	expect(person, "group update shop --description ours", cmdline.ExitOK, "updated")
	expect(person, "group update pay --description ours", cmdline.ExitDenied, "has role viewer")
	expect(person, "group list --addr "+strings.Replace(addr, "127.0.0.1", "localhost", 1), cmdline.ExitDenied, "no API key")

	// Each of these renews the token. The provider would end the session at a refresh token used twice.
	var commands sync.WaitGroup
	for range 4 {
		commands.Go(func() { expect(person, "group list", cmdline.ExitOK, "pay") })
	}
	commands.Wait()
	tomorrow := func() (int, string) {
		said := newLines()
		env := testEnv(dir, person, said, said)
		env.Now = func() time.Time { return time.Now().Add(24 * time.Hour) }
		return Run(t.Context(), []string{"group", "list"}, env), said.String()
	}
	if code, said := tomorrow(); code != cmdline.ExitOK {
		t.Errorf("with an expired ID token: %s", said)
	}

	// A copy of the file is worth nothing after the logout.
	file := filepath.Join(dir, "muster", "logins.json")
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o600 {
		t.Fatal(info, err)
	}
	copied, err := os.ReadFile(file)
	expect(person, "logout", cmdline.ExitOK, "Signed out")
	expect(person, "group list", cmdline.ExitDenied, "no API key")
	if err := errors.Join(err, os.WriteFile(file, copied, 0o600)); err != nil {
		t.Fatal(err)
	}
	if code, said := tomorrow(); code != cmdline.ExitDenied || !strings.Contains(said, "invalid_grant") {
		t.Errorf("with a revoked refresh token: exit code %d, %s", code, said)
	}

	// Without a browser on this machine.
	_, said, _ := background(t, dir, person, "login")
	device := said.await(t, `Open (\S+) and enter the code (\S+)\n`)
	browse(t, device[1], map[string]string{"user_code": device[2], "login": "bob+shop", "password": "x"})
	said.await(t, "Signed in as oidc:bob@example.org: editor of shop")
	expect(person, "group get pay", cmdline.ExitNotFound, "not found")

	records, _, _ := background(t, dir, admin, "audit", "--follow")
	for _, want := range []string{`eve@.* sign-in .* refused`, `ann@.* sign-in .* ok +as viewer of all`, `ann@.* update-group +shop`, `bob@.* sign-in .* ok`} {
		records.await(t, want)
	}
	if all := records.String() + logged.String(); strings.Contains(all, "eyJ") {
		t.Errorf("a token is in the records or the log:\n%s", all)
	}
}
