package supervisor

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/musterhq/muster/internal/testmode"
)

// TestMain is the test, or a stand-in for Envoy: it prints its restart epoch and process id, and
// runs until it is ended.
func TestMain(m *testing.M) {
	at := slices.Index(os.Args, "--restart-epoch")
	switch {
	case slices.Contains(os.Args, "--hot-restart-version"):
		fmt.Println("1")
	case at > 0:
		if i := slices.Index(os.Args, "--base-id-path"); i > 0 {
			if err := os.WriteFile(os.Args[i+1], []byte("7"), 0o600); err != nil {
				panic(err)
			}
		}
		fmt.Printf("epoch %s is process %d.\n", os.Args[at+1], os.Getpid())
		time.Sleep(5 * time.Minute)
	default:
		goleak.VerifyTestMain(m)
	}
}

// output is a buffer that several processes write to.
type output struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.b.Write(p)
}

// process returns the last number after a text, once the output has that so many times.
func (o *output) process(t *testing.T, text string, times int) (pid int) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(10 * time.Millisecond) {
		o.mu.Lock()
		got := o.b.String()
		o.mu.Unlock()
		if parts := strings.Split(got, text); len(parts) > times && strings.Contains(parts[times], ".") {
			if _, err := fmt.Sscanf(parts[times], "%d.", &pid); err != nil {
				t.Fatal(err)
			}
			return pid
		}
		if time.Now().After(deadline) {
			t.Fatalf("%q does not come %d times in:\n%s", text, times, got)
		}
	}
}

// install puts a new program in place.
func install(t *testing.T, file string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(self)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file+".new", program, 0o755); err != nil {
		t.Fatal(err)
	}
	past := time.Now().Add(-time.Minute) // as the files of packages
	if err := os.Chtimes(file+".new", past, past); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(file+".new", file); err != nil {
		t.Fatal(err)
	}
}

func TestRun_StartsAgainAndHandsOver(t *testing.T) {
	testmode.SkipIfShort(t)
	dir := t.TempDir()
	file := filepath.Join(dir, "envoy")
	install(t, file)
	var out output
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- Run(ctx, Config{
			Path: file, Dir: dir, Output: &out, Logger: slog.New(slog.DiscardHandler),
			Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
		})
	}()
	pid := out.process(t, "epoch 0 is process ", 1)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	out.process(t, "epoch 0 is process ", 2)
	install(t, file)
	out.process(t, "epoch 1 is process ", 1)
	stop()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
}

func TestRun_ReturnsToThePreviousProgram(t *testing.T) {
	testmode.SkipIfShort(t)
	testmode.NeedLinux(t, "starting a replaced program through /proc")
	dir := t.TempDir()
	file := filepath.Join(dir, "envoy")
	install(t, file)
	var out output
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		if err := Run(ctx, Config{
			Path: file, Dir: dir, Output: &out, Logger: slog.New(slog.DiscardHandler),
			Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
		}); err != nil {
			t.Error(err)
		}
	})
	pid := out.process(t, "epoch 0 is process ", 1)
	const broken = "#!/bin/sh\n[ $1 = --hot-restart-version ] && echo 1 && exit\necho \"broken $$.\"\nexit 1\n"
	if err := errors.Join(os.WriteFile(file+".new", []byte(broken), 0o755), os.Rename(file+".new", file)); err != nil {
		t.Fatal(err)
	}
	out.process(t, "broken ", 1)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	out.process(t, "epoch 0 is process ", 2)
	stop()
	running.Wait()
	if n := strings.Count(out.b.String(), "broken "); n != 1 {
		t.Errorf("the broken program was started %d times", n)
	}
}

func TestRun_WithoutAProgram(t *testing.T) {
	err := Run(t.Context(), Config{
		Path: filepath.Join(t.TempDir(), "envoy"), Dir: t.TempDir(), Output: &output{}, Logger: slog.New(slog.DiscardHandler),
		Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
	})
	if err == nil || !strings.Contains(err.Error(), "start Envoy") {
		t.Errorf("got %v", err)
	}
}
