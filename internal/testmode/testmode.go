package testmode

import (
	"flag"
	"runtime"
	"strconv"
	"testing"
)

const (
	// atOnce is how many parallel tests run at once, at least. Go's default is one for each CPU, which leaves a
	// small machine idle while tests wait for timeouts.
	atOnce = 8
	// ballastSize makes the garbage collector run less often. With the small heap of a test it otherwise takes a
	// quarter of the CPU. A higher GOGC would not do, because servers in the same process set their own.
	ballastSize = 192 << 20
)

// RaiseParallelism raises the default of the flag -parallel. Call it in TestMain, before the flags are parsed.
func RaiseParallelism() {
	_ = flag.Set("test.parallel", strconv.Itoa(max(atOnce, runtime.GOMAXPROCS(0)))) // the number is valid
}

// Tuned is a testing.M with [RaiseParallelism] and, unless it runs benchmarks, a ballast on the heap. It is for slow
// packages whose tests do not limit the heap's size.
type Tuned struct{ m *testing.M }

// Tune wraps the argument of TestMain.
func Tune(m *testing.M) Tuned { return Tuned{m} }

// Run runs the tests and returns their exit code.
func (t Tuned) Run() int {
	RaiseParallelism()
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		defer runtime.KeepAlive(make([]byte, ballastSize))
	}
	return t.m.Run()
}

// SkipIfShort skips a test under `go test -short`. Call it in functions that start a real cluster or process, and
// in other tests that take more than a second or two.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow; run without -short")
	}
}
