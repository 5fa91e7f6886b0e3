package raftstore

import (
	"log/slog"
	"os"
	"testing"
	"time"
)

const defaultDiskTimeout = 8 * time.Second

// logAndExit returns the default of Config.Fatal. flush may be nil.
func logAndExit(logger *slog.Logger, flush func()) func(error) {
	return func(err error) {
		logger.Error("fatal error, the server cannot continue", "error", err)
		if flush != nil {
			flush()
		}
		os.Exit(1) // vet:allow a process whose disk hangs cannot return in order
	}
}

// withTestDefaults adapts a store without its own Fatal to a test binary, where an exit ends all tests. It changes nothing in
// other programs. The rule is here because tests also start stores through servers and commands, which have no such options.
func (c Config) withTestDefaults() Config {
	if !testing.Testing() || c.Fatal != nil {
		return c
	}
	// A test's logger is usually a buffer, which the exit would lose. The directory of t.TempDir names the test.
	c.Fatal = logAndExit(slog.New(slog.NewTextHandler(os.Stderr, nil)).With("data_dir", c.DataDir), nil)
	// A write can take longer on a busy machine, and `go test` has its own timeout. Commands pass the default explicitly.
	if c.DiskTimeout == 0 || c.DiskTimeout == defaultDiskTimeout {
		c.DiskTimeout = -1
	}
	return c
}
