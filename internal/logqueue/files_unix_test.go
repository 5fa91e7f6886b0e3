//go:build unix

package logqueue

import (
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/internal/testwait"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func queueIn(t *testing.T) (*Queue, *os.Root) {
	t.Helper()
	root, err := os.OpenRoot(t.TempDir())
	must(t, err)
	t.Cleanup(func() { _ = root.Close() })
	return new(Set).Directory("logs", root.OpenFile), root
}

func TestDirectory_FollowsARotation(t *testing.T) {
	q, root := queueIn(t)
	q.Add("a.log", []byte("one\n"))
	q.Flush()
	must(t, root.Rename("a.log", "a.log.1"))
	q.Add("a.log", []byte("two\n"))
	q.Flush()
	for file, want := range map[string]string{"a.log.1": "one\n", "a.log": "two\n"} {
		if got, err := root.ReadFile(file); string(got) != want {
			t.Errorf("%s has %q: %v", file, got, err)
		}
	}
}

func TestDirectory_KeepsANamedPipeOpen(t *testing.T) {
	q, root := queueIn(t)
	path := filepath.Join(root.Name(), "pipe")
	must(t, syscall.Mkfifo(path, 0o600))
	reader, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	must(t, err)
	q.Add("pipe", []byte("one\n"))
	q.Flush()
	if _, open := q.to.(*directory).pipes.Load("pipe"); !open {
		t.Error("the pipe is closed after a batch, which ends its reader")
	}
	q.Add("pipe", []byte("two\n"))
	q.Flush()
	got := make([]byte, len("one\ntwo\n"))
	if _, err := io.ReadFull(reader, got); err != nil || string(got) != "one\ntwo\n" {
		t.Errorf("the reader got %q: %v", got, err)
	}

	must(t, reader.Close())
	q.Add("pipe", []byte("three\n"))
	q.Flush()
	must(t, os.Remove(path))
	q.Add("pipe", []byte("four\n"))
	q.Flush()
	if got, err := os.ReadFile(path); string(got) != "four\n" || q.Dropped() != 1 {
		t.Errorf("the new file has %q, and %d lines are dropped: %v", got, q.Dropped(), err)
	}
}

func TestDirectory_WritesBesideStalledPipes(t *testing.T) {
	testmode.NeedLinux(t, "waiting for a named pipe without a thread")
	q, root := queueIn(t)
	defer q.Flush() // after the readers have ended
	for n := range 4 * maxWrites {
		name := strconv.Itoa(n)
		must(t, syscall.Mkfifo(filepath.Join(root.Name(), name), 0o600))
		if n%2 == 0 { // the others have no reader
			reader, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
			must(t, err)
			defer reader.Close()
		}
		q.Add(name, numbered(n, 100_000))
	}
	q.Add("a.log", []byte("one\n"))
	testwait.Until(t, "the regular file is written, and the lines without a reader are counted", func() bool {
		text, _ := root.ReadFile("a.log") // it may not exist yet
		return string(text) == "one\n" && q.Dropped() == 2*maxWrites
	})
}

// The limit on the size of files fails a write as a full disk does. It holds for the process, so the test is not parallel.
func TestDirectory_LeavesNoCutLineOnAFullDisk(t *testing.T) {
	q, root := queueIn(t)
	var before syscall.Rlimit
	must(t, syscall.Getrlimit(syscall.RLIMIT_FSIZE, &before))
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 1 << 20, Max: before.Max}))
	for n := range 2000 {
		q.Add("a.log", numbered(n, 1000))
	}
	q.Flush()
	must(t, syscall.Setrlimit(syscall.RLIMIT_FSIZE, &before))
	q.Add("a.log", numbered(2000, 1000))
	q.Flush()
	text, err := root.ReadFile("a.log")
	must(t, err)
	if written := countWhole(t, string(text), 1000); written != 1049 || q.Dropped() != 952 {
		t.Errorf("%d lines are written and %d dropped", written, q.Dropped())
	}
}

func TestStream_KeepsLongLinesApartInOnePipe(t *testing.T) {
	reader, stdout, err := os.Pipe()
	must(t, err)
	defer reader.Close()
	fd, err := syscall.Dup(int(stdout.Fd()))
	must(t, err)
	stderr := os.NewFile(uintptr(fd), "stderr")
	read := make(chan []byte)
	go func() {
		text, _ := io.ReadAll(reader) // a short text fails the test
		read <- text
	}()
	var set Set
	out, errs := set.Stream(Stdout, stdout), set.Stream(Stderr, stderr)
	a, b := strings.Repeat("a", 100_000)+"\n", strings.Repeat("b", 100_000)+"\n"
	for range 30 {
		out.Add("", []byte(a))
		errs.Add("", []byte(b))
	}
	set.Flush()
	must(t, stdout.Close())
	must(t, stderr.Close())
	whole := 0
	for line := range strings.Lines(string(<-read)) {
		if line == a || line == b {
			whole++
		}
	}
	if whole != 60 {
		t.Errorf("%d of 60 lines are whole", whole)
	}
}
