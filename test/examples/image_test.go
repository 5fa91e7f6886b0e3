package examples

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
)

func TestDockerignoreAdmitsWhatTheImageIsBuiltFrom(t *testing.T) {
	testmode.SkipIfShort(t)
	t.Parallel()
	text, err := os.ReadFile("../../.dockerignore")
	if err != nil {
		t.Fatal(err)
	}
	admitted := strings.Fields(string(text))
	for _, file := range []string{"LICENSE", "packaging/notices.sh"} {
		if !slices.Contains(admitted, "!"+file) {
			t.Errorf("the image's licence notices need %s, but .dockerignore lacks it", file)
		}
	}
	for _, program := range []string{"cmd/muster", "ingress/cmd/muster-ingress"} {
		packages, err := exec.CommandContext(t.Context(), "go", "-C", "../../"+program, "list", "-deps").Output()
		if err != nil {
			t.Fatalf("list the packages of %s: %v", program, err)
		}
		for name := range strings.FieldsSeq(string(packages)) {
			inside, ours := strings.CutPrefix(name, "github.com/musterhq/muster/")
			if top, _, _ := strings.Cut(inside, "/"); ours && !slices.Contains(admitted, "!"+top) {
				t.Errorf("%s needs %s, but .dockerignore lacks !%s", program, inside, top)
			}
		}
	}
}
