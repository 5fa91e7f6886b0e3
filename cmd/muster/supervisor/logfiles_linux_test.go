package supervisor

import (
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// loggingEnvoy opens 200 more files in the directory logs beside it for each SIGUSR1.
const loggingEnvoy = `#!/bin/bash
[ "$1" = --hot-restart-version ] && exit
more() { for i in {1..200}; do exec {fd}>"${0%/*}/logs/$((++n))"; done; echo "files open $n."; }
trap more USR1
while [ $# -gt 0 ]; do [ "$1" = --base-id-path ] && echo 7 >"$2"; shift; done
echo "files open 0."
while :; do sleep 300 & wait; done
`

func TestCheckLogFiles_ReplacesAnEnvoyThatKeepsTooMany(t *testing.T) {
	dir := t.TempDir()
	file, logs := filepath.Join(dir, "envoy"), filepath.Join(dir, "link")
	for _, err := range []error{os.WriteFile(file, []byte(loggingEnvoy), 0o755), os.Mkdir(filepath.Join(dir, "logs"), 0o700), os.Symlink("logs", logs)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	var out output
	s := New(Config{
		Path: file, Dir: dir, LogDir: logs, Output: &out, Logger: slog.New(slog.DiscardHandler),
		Bootstrap: func(time.Time) ([]byte, error) { return nil, nil },
	})
	var err error
	if s.program, err = openProgram(file); err != nil {
		t.Fatal(err)
	}
	defer s.use(nil, nil)
	if err := s.start(nil); err != nil {
		t.Fatal(err)
	}
	defer s.stopAll()
	// The first check finds 200 files, so 656 are allowed.
	for i, epoch := range []int{0, 0, 0, 1} {
		out.process(t, "files open ", i+1)
		if err := syscall.Kill(s.current.pid, syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		open := out.process(t, "files open ", i+2)
		s.checkLogFiles(t.Context())
		if s.current.epoch != epoch {
			t.Fatalf("with %d files the epoch is %d, want %d", open, s.current.epoch, epoch)
		}
	}
	if left, err := os.ReadDir(logs); err != nil || len(left) != 800 {
		t.Errorf("the directory has %d files, want only the 800 of Envoy: %v", len(left), err)
	}
}
