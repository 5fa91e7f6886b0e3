package manual

import (
	"os/exec"
	"strings"
	"testing"
)

func apiPage() page {
	p := page{file: "docs/reference/api.md", setup: func(s *shell) {
		s.must("export MUSTER_ADDR=127.0.0.1:7443 MUSTER_API_KEY=manual")
		s.must("muster dev --api-key manual > dev.log &")
		s.until("grep -q '" + devReady + "' dev.log")
		inClone(s)
	}}
	if _, err := exec.LookPath("grpcurl"); err != nil {
		p.rules = []rule{{match: "grpcurl", skip: "grpcurl is not installed"}}
	}
	return p
}

func TestAPIPageShowsItsGoExample(t *testing.T) {
	_, run, _ := strings.Cut(read(t, "examples/api/main.go"), "\nfunc run")
	if !strings.Contains(read(t, "docs/reference/api.md"), "```go\nfunc run"+run+"```\n") {
		t.Error("docs/reference/api.md does not show the function run of examples/api/main.go")
	}
}
