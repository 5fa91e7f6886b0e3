package logqueue

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fakeReader is a destination that can be slow, stalled or full.
type fakeReader struct {
	delay   time.Duration // of each write
	stalled chan struct{} // if set, writes wait until it is closed

	mu     sync.Mutex
	room   int // if limited, the bytes that it still takes
	limits bool
	text   bytes.Buffer
	writes []int
}

func (r *fakeReader) Write(p []byte) (int, error) {
	if r.stalled != nil {
		<-r.stalled
	}
	time.Sleep(r.delay)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writes = append(r.writes, len(p))
	if r.limits && len(p) > r.room {
		n, _ := r.text.Write(p[:r.room])
		r.room = 0
		return n, syscall.ENOSPC
	}
	r.room -= len(p)
	return r.text.Write(p)
}

func (r *fakeReader) String() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.text.String()
}

func (r *fakeReader) limit(room int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.room, r.limits = room, true
}

// numbered returns a line of a size that begins with its number.
func numbered(n, size int) []byte { return fmt.Appendf(nil, "%-*d\n", size-1, n) }

// countWhole returns the number of lines, and fails unless all are numbered ones of a size, in their order.
func countWhole(t *testing.T, text string, size int) (count int) {
	t.Helper()
	last := -1
	for line := range strings.Lines(text) {
		var n int
		if _, err := fmt.Sscan(line, &n); err != nil || n <= last || line != string(numbered(n, size)) {
			t.Fatalf("after line %d comes %.40q, of %d bytes", last, line, len(line))
		}
		last = n
		count++
	}
	return count
}

func TestQueue_WritesOrCountsEachLine(t *testing.T) {
	const lines, size = 20_000, 1000
	for name, c := range map[string]struct {
		reader *fakeReader
		stalls bool
		drops  bool
	}{
		"a reader that keeps up": {reader: &fakeReader{delay: time.Microsecond}},
		"a slow reader":          {reader: &fakeReader{delay: time.Millisecond}, drops: true},
		"a stalled reader":       {reader: &fakeReader{}, stalls: true, drops: true},
		"a closed reader":        {reader: &fakeReader{limits: true}, drops: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				if c.stalls {
					c.reader.stalled = make(chan struct{})
				}
				q := new(Set).Stream(Stdout, c.reader)
				began := time.Now()
				for n := range lines {
					q.Add("", numbered(n, size))
					time.Sleep(time.Microsecond) // 1 GB a second
					q.mu.Lock()
					memory := q.memory
					q.mu.Unlock()
					if memory > 3*maxWaiting {
						t.Fatalf("it holds %d bytes", memory)
					}
				}
				if took := time.Since(began); took != lines*time.Microsecond {
					t.Errorf("Add has waited: the lines took %s", took)
				}
				if c.stalls {
					close(c.reader.stalled)
				}
				q.Flush()
				written, dropped := countWhole(t, c.reader.String(), size), int(q.Dropped())
				if written+dropped != lines || (dropped > 0) != c.drops {
					t.Errorf("of %d lines, %d are written and %d dropped", lines, written, dropped)
				}
				if q.memory != 0 || len(q.backlogs) != 0 {
					t.Errorf("an idle queue holds %d bytes in %d backlogs", q.memory, len(q.backlogs))
				}
			})
		})
	}
}

func TestQueue_WritesWhatAPipeKeepsTogether(t *testing.T) {
	var r fakeReader
	q := new(Set).Stream(Stdout, &r)
	var want []byte
	for n, size := range []int{2000, 2000, 2000, 9000, 4096, 10} {
		want = append(want, numbered(n, size)...)
	}
	q.Add("", want)
	q.Flush()
	if got := fmt.Sprint(r.writes); got != "[4000 2000 9000 4096 10]" || r.String() != string(want) {
		t.Errorf("the writes have the sizes %s", got)
	}
}

func TestQueue_CompletesALineThatAFullDiskHasCut(t *testing.T) {
	var r fakeReader
	q := new(Set).Stream(Stdout, &r)
	for step, room := range []int{15, 0, 2, 100} { // two lines of 10 bytes in each step
		r.limit(room)
		q.Add("", append(numbered(2*step, 10), numbered(2*step+1, 10)...))
		q.Flush()
	}
	if got := strings.Fields(r.String()); fmt.Sprint(got) != "[0 1 6 7]" || countWhole(t, r.String(), 10) != 4 || q.Dropped() != 4 {
		t.Errorf("it has written %q, and dropped %d lines", r.String(), q.Dropped())
	}
}

func TestWrite_WaitsOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quick := &fakeReader{delay: time.Millisecond}
		_, _ = new(Set).Stream(Stderr, quick).Write([]byte("last words\n"))
		if quick.String() == "" {
			t.Error("a line for a reader that keeps up is not written at once")
		}
		for _, delay := range []time.Duration{time.Millisecond, maxWait - time.Millisecond, time.Second} {
			q := new(Set).Stream(Stderr, &fakeReader{delay: delay})
			began := time.Now()
			var waited time.Duration
			for range 1000 {
				before := time.Now()
				_, _ = q.Write([]byte("line\n"))
				waited += time.Since(before)
				time.Sleep(60 * time.Millisecond)
			}
			if limit := maxWait + time.Since(began)/waitShare; waited > limit {
				t.Errorf("with writes of %s it has waited for %s, more than %s", delay, waited, limit)
			}
			q.Flush()
		}
	})
}

func TestFlush_GivesUpOnAStalledReader(t *testing.T) {
	for _, stalledFor := range []time.Duration{0, time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var set Set
			var said fakeReader
			set.LogTo(slog.New(slog.NewTextHandler(set.Stream(Stderr, &said), nil)))
			r := &fakeReader{stalled: make(chan struct{})}
			defer close(r.stalled)
			q := set.Stream(Stdout, r)
			q.Add("", []byte("first\n"))
			time.Sleep(batchDelay + stalledFor)
			synctest.Wait()
			q.Add("", []byte("second\nthird\n"))
			began := time.Now()
			set.Flush()
			if took, want := time.Since(began), max(stallTime-stalledFor, 0); took != want {
				t.Errorf("after a stall of %s it took %s, want %s", stalledFor, took, want)
			}
			if !strings.Contains(said.String(), "destination=stdout total=3") {
				t.Errorf("the log says %q", said.String())
			}
		})
	}
}

func TestSet_ReportsTheLossesOfItsOwnLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var set Set
		closed := &fakeReader{limits: true}
		q := set.Stream(Stderr, closed)
		log := slog.New(slog.NewTextHandler(q, nil))
		set.LogTo(log)
		log.Info("lost")
		time.Sleep(10*logInterval - time.Second)
		if q.Dropped() != 11 {
			t.Errorf("%d lines were dropped, want the message and one report in each interval", q.Dropped())
		}
		closed.limit(1000)
		time.Sleep(time.Hour)
		if got := closed.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "total=11") {
			t.Errorf("after the recovery the log says %q", got)
		}
	})
}

func TestSet_ListsADestinationUntilItRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var set Set
		r := &fakeReader{stalled: make(chan struct{})}
		q := set.Stream(Stdout, r)
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			got := ""
			for _, d := range set.Failing() {
				got += fmt.Sprintf("%s %s %d: %s", d.GetKind(), d.GetAddress(), d.GetDroppedLines(), d.GetCause())
			}
			if got != want {
				t.Errorf("the status is %q, want %q", got, want)
			}
		}
		q.Add("", []byte("a\n"))
		expect(time.Second, "")
		expect(stallTime, "log stdout 0: "+errBehind.Error())
		r.limit(0)
		close(r.stalled)
		expect(time.Second, "log stdout 0: "+errBehind.Error())
		expect(statusInterval, "log stdout 1: no space left on device")
		expect(settleTime, "log stdout 1: no space left on device")
		expect(expiry, "")

		q.Add("", []byte("b\nc\n"))
		expect(time.Second, "log stdout 3: no space left on device")
		r.limit(100)
		q.Add("", []byte("d\n"))
		expect(settleTime, "")

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(&set)
		if families, err := registry.Gather(); err != nil || families[0].GetMetric()[0].GetCounter().GetValue() != 3 {
			t.Errorf("the metrics are %v, %v", families, err)
		}
	})
}

// stalledFiles is a destination whose files stall, except one.
type stalledFiles struct {
	resume  chan struct{}
	healthy fakeReader
}

func (d *stalledFiles) write(file string, lines []byte) (int, error) {
	if file == "healthy" {
		return d.healthy.Write(lines)
	}
	<-d.resume
	return 0, io.ErrClosedPipe
}

func TestQueue_LeavesRoomBesideStalledFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &stalledFiles{resume: make(chan struct{})}
		defer close(d.resume)
		q := new(Set).add("logs", d)
		for n := range 1000 {
			for file := range 20 {
				q.Add(fmt.Sprint(file), numbered(n, 10_000))
			}
			q.Add("healthy", numbered(n, 10_000))
			time.Sleep(time.Millisecond)
		}
		q.Flush()
		if got := countWhole(t, d.healthy.String(), 10_000); got != 1000 || q.Dropped() != 20*1000 {
			t.Errorf("the healthy file got %d of 1000 lines, and %d of the others' are counted", got, q.Dropped())
		}
	})
}

func TestDirectory_IsBoundedOnAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = 50_000
		var hanging atomic.Int64
		resume := make(chan struct{})
		q := new(Set).Directory("logs", func(string, int, os.FileMode) (*os.File, error) {
			hanging.Add(1)
			<-resume
			return nil, os.ErrPermission
		})
		for n := range files {
			q.Add(fmt.Sprint(n), numbered(n, 100))
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if q.memory > maxMemory+2*backlogCost || hanging.Load() != maxWrites {
			t.Errorf("it holds %d bytes, and %d operations hang", q.memory, hanging.Load())
		}
		close(resume)
		q.Flush()
		if q.Dropped() != files || q.memory != 0 || !errors.Is(q.losses.cause, os.ErrPermission) {
			t.Errorf("%d lines are dropped for %v, and it holds %d bytes", q.Dropped(), q.losses.cause, q.memory)
		}
	})
}
