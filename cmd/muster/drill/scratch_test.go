package drill

import (
	"os"
	"path/filepath"
	"testing"
)

func TestScratchDir_WithoutTmp(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	dir, err := scratchDir()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(dir); err != nil {
		t.Error(err)
	}
}
