package supervisor

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestRun_EnvoyEndsWithAKilledSupervisor(t *testing.T) {
	const variable = "SUPERVISOR_TEST_DIR"
	if dir := os.Getenv(variable); dir != "" { // this process is the supervisor
		t.Fatal(Run(t.Context(), Config{
			Path: filepath.Join(dir, "envoy"), Dir: dir, Output: os.Stdout, Logger: slog.New(slog.DiscardHandler),
			Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
		}))
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "envoy"), []byte("#!/bin/sh\necho $$\nexec sleep 300\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env, cmd.Stdout = append(os.Environ(), variable+"="+dir), w
	if err := errors.Join(cmd.Start(), w.Close(), r.SetDeadline(time.Now().Add(time.Minute))); err != nil {
		t.Fatal(err)
	}
	var pid int
	_, err = fmt.Fscanln(r, &pid)
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, r); err != nil { // the pipe stays open while Envoy runs
		_ = syscall.Kill(pid, syscall.SIGKILL)
		t.Errorf("Envoy still runs: %v", err)
	}
}
