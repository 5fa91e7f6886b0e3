package manual

import (
	"strings"
	"testing"
)

func apiPage() page {
	return page{"docs/reference/api.md", withDevInClone, ifInstalled("grpcurl")}
}

func TestAPIPageShowsItsGoExample(t *testing.T) {
	_, run, _ := strings.Cut(read(t, "examples/api/main.go"), "\nfunc run")
	if !strings.Contains(read(t, "docs/reference/api.md"), "```go\nfunc run"+run+"```\n") {
		t.Error("docs/reference/api.md does not show the function run of examples/api/main.go")
	}
}
