//go:build e2e

package e2e

import (
	"encoding/xml"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// explainedFailures are the cases of h2spec that dataplane/gateway/DESIGN.md explains.
func explainedFailures() []string {
	return []string{
		"http2/6.5.3 Sends multiple values of SETTINGS_INITIAL_WINDOW_SIZE",
		"http2/8.1.2.2 Sends a HEADERS frame that contains the connection-specific header field",
		`http2/8.1.2.2 Sends a HEADERS frame that contains the TE header field with any value other than "trailers"`,
	}
}

func TestH2spec_GatewayFailsOnlyWhatIsExplained(t *testing.T) {
	program, err := exec.LookPath("h2spec")
	if err != nil {
		t.Skip("needs the program h2spec")
	}
	t.Parallel()
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		_, _ = io.WriteString(w, "the cases of flow control need a body")
	}))
	t.Cleanup(node.Close)
	leaf, err := authority.Leaf("a.test")
	if err != nil {
		t.Fatal(err)
	}
	s := newSite(t, 0)
	revision, err := s.sync(t.Context(), "default", fmt.Sprintf("ssls: [{id: a, snis: ['*'], cert: %q, key: %q}]\nroutes: [{id: a, uri: /*, upstream: {nodes: {%q: 1}}}]",
		leaf.CertPEM, leaf.KeyPEM, node.Listener.Addr()))
	if err != nil {
		t.Fatal(err)
	}
	g, err := s.StartGateway("default", "gateway")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Kill)
	if err := s.wait(t.Context(), "default", revision, 1); err != nil {
		t.Fatal(err)
	}
	host, port, _ := net.SplitHostPort(g.HTTPS)
	file := filepath.Join(t.TempDir(), "report.xml")
	out, _ := exec.CommandContext(t.Context(), program, "--tls", "--insecure", "--host", host, "--port", port, "--junit-report", file).CombinedOutput() // it fails with any case
	var report struct {
		Cases []struct {
			Section  string     `xml:"package,attr"`
			Name     string     `xml:"classname,attr"`
			Failures []struct{} `xml:"failure"`
			Errors   []struct{} `xml:"error"`
		} `xml:"testsuite>testcase"`
	}
	text, err := os.ReadFile(file)
	if err == nil {
		err = xml.Unmarshal(text, &report)
	}
	if err != nil || len(report.Cases) < 145 {
		t.Fatalf("the report has %d cases: %v\n%s", len(report.Cases), err, out)
	}
	for _, c := range report.Cases {
		name := c.Section + " " + c.Name
		if failed := len(c.Failures)+len(c.Errors) > 0; failed != slices.Contains(explainedFailures(), name) {
			t.Errorf("%s: failed is %t", name, failed)
		}
	}
	if t.Failed() {
		t.Log(tailOf(string(out), 4000))
	}
}
