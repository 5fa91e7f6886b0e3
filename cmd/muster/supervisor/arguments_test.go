package supervisor

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
)

func TestArguments_ReplaceTheDefaults(t *testing.T) {
	for _, c := range []struct {
		own   []string
		epoch int
		want  string // after the bootstrap and the epoch; empty for a refusal
	}{
		{[]string{"--drain-time-s", "300", "--mode", "serve"}, 1, "--parent-shutdown-time-s 305 --component-log-level misc:error --base-id 7 --drain-time-s 300"},
		{[]string{"--component-log-level http:debug", "--use-dynamic-base-id"}, 1, "--drain-time-s 60 --parent-shutdown-time-s 65 --base-id 7 --component-log-level http:debug"},
		{[]string{"--base-id", "3", "--parent-shutdown-time-s", "90"}, 0, "--drain-time-s 60 --component-log-level misc:error --base-id-path envoy-base-id --base-id 3 --parent-shutdown-time-s 90"},
		{[]string{"--enable-fine-grain-logging"}, 1, "--drain-time-s 60 --parent-shutdown-time-s 65 --base-id 7 --enable-fine-grain-logging"},
		{[]string{"-c", "other.yaml"}, 0, ""},
		{[]string{"--restart-epoch", "1"}, 0, ""},
		{[]string{"--mode", "validate"}, 0, ""},
		{[]string{"--version"}, 0, ""},
	} {
		got := ""
		own, err := ownArguments(c.own)
		if !errors.Is(err, ErrArguments) {
			got = strings.Join((&process{own: own, epoch: c.epoch, baseID: "7"}).arguments(time.Minute)[4:], " ")
		}
		if got != c.want {
			t.Errorf("%q: got %q, want %q", c.own, got, c.want)
		}
	}
}

func TestRun_EndsOnlyIfTheArgumentsAreAtFault(t *testing.T) {
	testmode.SkipIfShort(t)
	for _, c := range []struct {
		name, script, reason string
		pause                time.Duration // that the backoff has reached
	}{
		{"an unknown flag", `[ -z "$own" ] && exit; printf 'PARSE ERROR: Argument: --own\n   No match\n\nBrief USAGE:' >&2; exit 1`, "Argument: --own: No match", minPause},
		{"a bad value", `[ -z "$own" ] && exit; printf '[log]\nbad value\n[log]\n' >&2; exit 1`, "bad value", minPause},
		{"a port that is in use", `[ -z "$own" ] && exit; echo 'cannot bind: Address already in use' >&2; exit 1`, "", minPause},
		{"a port that stays in use", `[ -z "$own" ] && exit; echo 'cannot bind: Address already in use' >&2; exit 1`, "already in use", maxPause},
		{"a failure without them too", `exit 1`, "", minPause},
		{"a crash after the start", `[ -n "$trial" ]`, "", minPause},
		{"a failure that passes", `echo >>"$0.runs"; [ $(wc -l <"$0.runs") -gt 2 ]`, "", minPause},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "envoy")
			script := "#!/bin/sh\ncase \"$*\" in *--own*) own=1; esac; case \"$*\" in *init_only*) trial=1;; *) echo \"started as $$.\"; esac\n" + c.script
			if err := os.WriteFile(file, []byte(script), 0o755); err != nil {
				t.Fatal(err)
			}
			var out output
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			ended := make(chan error, 1)
			s := New(Config{
				Path: file, Args: []string{"--own"}, Dir: dir, Output: &out, Logger: slog.New(slog.DiscardHandler),
				Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
			})
			s.pause = c.pause
			go func() { ended <- s.Run(ctx) }()
			if c.reason == "" {
				out.process(t, "started as ", 2)
				stop()
			}
			if err := <-ended; (c.reason == "" && err != nil) || (c.reason != "" && (!errors.Is(err, ErrArguments) || !strings.HasSuffix(err.Error(), c.reason))) {
				t.Errorf("got %v, want %q", err, c.reason)
			}
		})
	}
}

func TestProcess_RemovesTheSharedMemoryOfADynamicBaseID(t *testing.T) {
	testmode.NeedLinux(t, "/dev/shm")
	file, err := os.CreateTemp("/dev/shm", "envoy_shared_memory_test*0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = os.Remove(file.Name()) }()
	defer file.Close()
	id := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(file.Name()), "envoy_shared_memory_"), "0")
	for _, own := range [][]string{{"--base-id", id}, nil} {
		(&process{own: own, lastBaseID: id}).removeSharedMemory()
		if _, err := os.Stat(file.Name()); (err == nil) != (own != nil) {
			t.Errorf("with the arguments %q: %v", own, err)
		}
	}
}
