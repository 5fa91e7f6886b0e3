package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/musterhq/muster/cmd/muster/internal/daemon"
)

// What `config print` writes, with its comment signs taken away, is a
// configuration file that says the same as the defaults.
func TestSettings_AllWorkInTheFile(t *testing.T) {
	dir := t.TempDir()
	code, template, said := run(t, dir, nil, "config", "print")
	if code != 0 {
		t.Fatalf("config print: %d\n%s", code, said)
	}
	text := regexp.MustCompile(`(?m)^#([a-z_]+: )`).ReplaceAllString(template, "$1")
	if err := os.WriteFile(filepath.Join(dir, "all.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	type resolved struct{ Key, Value, Source string }
	resolve := func(args ...string) map[string]resolved {
		t.Helper()
		code, out, said := run(t, dir, nil, append([]string{"config", "print", "--resolved", "-o", "json"}, args...)...)
		var list []resolved
		if code != 0 || json.Unmarshal([]byte(out), &list) != nil {
			t.Fatalf("config print --resolved %v: %d\n%s%s", args, code, out, said)
		}
		byKey := map[string]resolved{}
		for _, r := range list {
			byKey[r.Key] = r
		}
		return byKey
	}
	fromDefaults, fromFile := resolve(), resolve("--config", "all.yaml")
	if len(fromFile) != len(daemon.ServerSettings()) {
		t.Fatalf("%d of %d settings", len(fromFile), len(daemon.ServerSettings()))
	}
	for key, r := range fromFile {
		if r.Source != "all.yaml" || r.Value != fromDefaults[key].Value {
			t.Errorf("%s is %q from %s, by default %q", key, r.Value, r.Source, fromDefaults[key].Value)
		}
	}
}
