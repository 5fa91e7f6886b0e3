package raftstore

import (
	"flag"
	"os"
	"testing"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testmode"
)

var timed = flag.Bool("timed", false, "enforce limits on elapsed time; needs an idle machine")

// Tests that start processes do not call t.Parallel: until it has executed its program, a
// child holds the ports and file locks that another test may just have released.
func TestMain(m *testing.M) {
	if dir := os.Getenv("RAFTSTORE_TEST_CHILD"); dir != "" {
		os.Exit(childMain(dir))
	}
	if spec := os.Getenv("RAFTSTORE_TEST_NODE"); spec != "" {
		os.Exit(nodeMain(spec))
	}
	if dir := os.Getenv("RAFTSTORE_TEST_HUNG_DISK"); dir != "" {
		os.Exit(hungDiskMain(dir))
	}
	goleak.VerifyTestMain(testmode.Tune(m))
}
