//go:build e2e

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The plugin file-logger writes to files where a data plane has a directory for them. Only a
// logger that is new to the group changes the listeners, and so drains connections.
func TestFileLogger_WritesFiles(t *testing.T) {
	t.Parallel()
	s := newSiteHere(t)
	s.group(t, "logs")
	a := startBackend(t, "a")
	dirs := map[*plane]string{}
	dir := t.TempDir()
	dirs[s.startGatewayIn(t, "logs", dir)] = dir
	for _, binary := range envoys {
		dir := t.TempDir()
		dirs[s.startEnvoyAt(t, "logs", binary, "127.0.0.1", "--log-dir", dir)] = dir
	}
	sync := func(second string) {
		t.Helper()
		revision, err := s.sync(t.Context(), "logs", fmt.Sprintf(`
settings: {access_log: {enabled: false}}
services:
- name: shop
  upstream: {nodes: {%q: 1}}
  routes:
  - {name: one, uris: [/one], plugins: {file-logger: {path: logs/file.log, log_format: {uri: $uri}}}}
  - {name: two, uris: [/two], plugins: {%s}}`, a.Addr(), second))
		if err != nil {
			t.Fatal(err)
		}
		if err := s.wait(t.Context(), "logs", revision, len(dirs)); err != nil {
			t.Fatal(err)
		}
	}
	changes := func(p *plane) float64 {
		if p.envoy == nil {
			return 0
		}
		n, err := p.envoy.Sum(t.Context(), `^listener_manager\.listener_(modified|in_place_updated)$`)
		if err != nil {
			t.Fatal(err)
		}
		return float64(n)
	}
	sync("")
	before := map[*plane]float64{}
	for p := range dirs {
		before[p] = changes(p)
	}
	sync("file-logger: {path: logs/file.log, log_format: {uri: $uri}}")
	for p, dir := range dirs {
		if n := changes(p); n != before[p] {
			t.Errorf("%s: the listeners changed %v times", p.name, n-before[p])
		}
		for _, path := range []string{"/one", "/two"} {
			if err := eventually(t.Context(), ackTimeout, func() error { return p.answeredBy(t.Context(), "shop.test"+path, "a") }); err != nil {
				t.Error(err)
			}
		}
		if err := eventually(t.Context(), ackTimeout, func() error {
			text, err := os.ReadFile(filepath.Join(dir, "file.log"))
			if err == nil && (!strings.Contains(string(text), `"uri":"/one"`) || !strings.Contains(string(text), `"uri":"/two"`)) {
				err = fmt.Errorf("%s wrote %q", p.name, text)
			}
			return err
		}); err != nil {
			t.Error(err)
		}
	}
	sync("file-logger: {path: logs/file.log, log_format: {host: $host}}")
	for p := range dirs {
		if p.envoy == nil {
			continue
		}
		if err := eventually(t.Context(), ackTimeout, func() error {
			if changes(p) == before[p] {
				return fmt.Errorf("%s: a new format did not change the listeners, so that nothing above was tested", p.name)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
}
