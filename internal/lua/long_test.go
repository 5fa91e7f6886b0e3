//go:build lua

package lua

import (
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestLua51Suite_SlowFiles(t *testing.T) { runSuite(t, true) }

func liveBytes() int {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}

// processorTime depends little on what else the machine does.
func processorTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func TestRunaways_CostWhatTheyAreCharged(t *testing.T) {
	for _, r := range runaways {
		t.Run(r.name, func(t *testing.T) {
			before, start, held := liveBytes(), processorTime(t), 0
			runRunaway(t, r.source, r.limit, requestSteps, requestBytes, func() { held = liveBytes() - before })
			took := processorTime(t) - start
			t.Logf("%d ms, %d MiB", took.Milliseconds(), max(held, 0)>>20)
			if took > 3*time.Second || held > requestBytes*3/2 {
				t.Error("the budgets of a request allow too much")
			}
		})
	}
}

func TestCompile_LargestSourcesCostLittle(t *testing.T) {
	for _, c := range [][2]string{
		{"x=", "#"}, {"x=", "a^"}, {"x=", "a.."}, {"x=", "a+"}, {"", "do "}, {"x={", "1,"}, {"x={", "a,"}, {"", "a=a "}, {"", "a()"}, {"x=[=[", "]"},
		{"", "a,"}, {"", "goto a "}, {"x=", "5e-324,"}, {"x=", "function()return "},
	} {
		source := c[0] + strings.Repeat(c[1], (MaxSource-10)/len(c[1]))
		for _, end := range []string{"", "a", "}", "a=a"} {
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			start := processorTime(t)
			_, _ = Compile("t", source+end) // some are valid
			took := processorTime(t) - start
			runtime.ReadMemStats(&after)
			if took > 2*time.Second || after.TotalAlloc-before.TotalAlloc > 100<<20 {
				t.Errorf("%q: %v and %d MiB", c, took, (after.TotalAlloc-before.TotalAlloc)>>20)
			}
		}
	}
}
