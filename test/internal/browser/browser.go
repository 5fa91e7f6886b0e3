package browser

import (
	_ "embed" // the driver
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The environment variables with the program of Chromium and the folder of playwright-core.
const chromiumVariable, playwrightVariable = "CHROMIUM", "MUSTER_E2E_PLAYWRIGHT"

//go:embed driver.mjs
var driver []byte

// Browser is a Chromium with one tab and a new profile. It accepts any certificate. Only its test's goroutine may use it.
type Browser struct {
	t       testing.TB
	actions *json.Encoder
	pages   *json.Decoder
}

// Page is what the tab shows after an action.
type Page struct {
	URL          string `json:"url"`
	Status       int    `json:"status"`
	Text         string `json:"text"`
	AsksPassword bool   `json:"asksPassword"`
	// Requests are the URLs that led to the page, with those of redirects.
	Requests []string `json:"requests"`
}

// Start runs a browser until the test ends. hosts has the address for each host:port; apart from these, it reaches only 127.0.0.1.
func Start(t testing.TB, hosts map[string]string) *Browser {
	t.Helper()
	chromium, playwright := os.Getenv(chromiumVariable), os.Getenv(playwrightVariable)
	if chromium == "" || playwright == "" {
		t.Fatalf("%s or %s is not set: run this test by make keycloak", chromiumVariable, playwrightVariable)
	}
	var rules strings.Builder
	for host, address := range hosts {
		fmt.Fprintf(&rules, "MAP %s %s, ", host, address)
	}
	rules.WriteString("MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
	dir := t.TempDir()
	script := filepath.Join(dir, "driver.mjs")
	if err := os.WriteFile(script, driver, 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "node", script, playwright, chromium, rules.String())
	noBus := "unix:path=" + filepath.Join(dir, "no-bus") // keeps Chromium away from the machine's D-Bus
	cmd.Env, cmd.Stderr = append(os.Environ(), "DBUS_SYSTEM_BUS_ADDRESS="+noBus, "DBUS_SESSION_BUS_ADDRESS="+noBus), t.Output()
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Cancel, cmd.WaitDelay = in.Close, time.Minute // the driver closes Chromium at the end of its input
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // a failure has failed an action
	return &Browser{t: t, actions: json.NewEncoder(in), pages: json.NewDecoder(out)}
}

// Open navigates to a URL.
func (b *Browser) Open(url string) Page {
	b.t.Helper()
	return b.do(map[string]any{"open": url})
}

// Submit fills in the page's form by the names of its fields, and clicks its button.
func (b *Browser) Submit(fields map[string]string) Page {
	b.t.Helper()
	return b.do(map[string]any{"fields": fields})
}

func (b *Browser) do(action map[string]any) (page Page) {
	b.t.Helper()
	err := b.actions.Encode(action)
	if err == nil {
		err = b.pages.Decode(&page)
	}
	if err != nil {
		b.t.Fatalf("the browser has ended: %v", err)
	}
	return page
}
