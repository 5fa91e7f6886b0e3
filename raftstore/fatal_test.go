package raftstore

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testmode"
)

func TestFatal_TestsHaveADiskTimeoutOnlyIfTheyAskForOne(t *testing.T) {
	if got := Defaults().DiskTimeout; got != 8*time.Second {
		t.Errorf("the default is %s", got)
	}
	for name, test := range map[string]struct {
		cfg  Config
		want time.Duration
	}{
		"no timeout":        {Config{}, -1},
		"a command's":       {Config{DiskTimeout: Defaults().DiskTimeout}, -1},
		"its own timeout":   {Config{DiskTimeout: time.Hour}, time.Hour},
		"its own Fatal too": {Config{DiskTimeout: 8 * time.Second, Fatal: func(error) {}}, 8 * time.Second},
	} {
		test.cfg.DataDir, test.cfg.Bootstrap, test.cfg.Logger = t.TempDir(), true, quiet()
		s, err := Open(test.cfg)
		if err != nil {
			t.Fatal(err)
		}
		if s.dog.limit != test.want {
			t.Errorf("%s: the limit is %s, want %s", name, s.dog.limit, test.want)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}
}

// hungDiskMain is a process with the default Fatal and a discarded log, whose disk hangs. It returns only if the store fails otherwise.
func hungDiskMain(dir string) int {
	disk := &brokenDisk{}
	s, err := Open(Config{DataDir: dir, Bootstrap: true, Logger: quiet(), DiskTimeout: 200 * time.Millisecond, disk: disk.hooks()})
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 2
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	go func() { _ = s.Run(ctx) }() // the calls below report a store that has stopped
	if err = s.waitStarted(ctx); err == nil {
		disk.stall()
		_, err = s.Apply(ctx, createGroup("g"))
	}
	fmt.Fprintln(os.Stderr, err)
	return 2
}

func TestFatal_HungDiskEndsTheProcessWithItsMessage(t *testing.T) {
	testmode.SkipIfShort(t)
	dir := t.TempDir()
	cmd := exec.CommandContext(testCtx(t), os.Args[0])
	cmd.Env = append(os.Environ(), "RAFTSTORE_TEST_HUNG_DISK="+dir)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != 1 || !strings.Contains(string(out), "disk stalled") || !strings.Contains(string(out), dir) {
		t.Errorf("the process ended with %v, and printed %q", err, out)
	}
}
