package supervisor

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/musterhq/muster/internal/disk"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// spareLogFiles is how many files in LogDir an Envoy may have open, beyond twice those at its start.
const spareLogFiles = 256

// checkLogFiles probes the disk of LogDir, and replaces an Envoy that has too many files open there. Envoy keeps
// a descriptor and a thread for every log file that it has ever had, and only a hot restart releases them.
func (s *Supervisor) checkLogFiles(ctx context.Context) {
	if s.cfg.LogDir == "" {
		return
	}
	dir, err := disk.Read(s.logDir, disk.Patience, func() (string, error) { return probeLogDir(s.cfg.LogDir), nil })
	if err != nil {
		return // a new Envoy would hang while it opens its files
	}
	p := s.current
	open := openFiles(p.pid, dir)
	limit := 2*open + spareLogFiles
	if p.maxLogFiles == 0 {
		p.maxLogFiles = limit
	}
	if open > p.maxLogFiles {
		s.handOver(ctx, func() bool {
			p.maxLogFiles = limit // so that a failure is not retried at once
			s.cfg.Logger.Info("restarting Envoy to close the log files that it no longer uses", "open", open)
			return true
		})
	}
}

// probeLogDir writes to a directory, and returns its path without links. Only a hang matters, because the
// directory may be unused, or have files that the operator has created.
func probeLogDir(dir string) string {
	if probe, err := os.CreateTemp(dir, ".probe"); err == nil { // no log file begins with a dot
		_ = probe.Close()
		_ = os.Remove(probe.Name())
	}
	resolved, _ := filepath.EvalSymlinks(dir)
	return resolved
}

// descriptors returns the directory that lists a process's descriptors, and its entries. Only Linux has one.
func descriptors(pid int) (table string, open []os.DirEntry) {
	table = fmt.Sprintf("/proc/%d/fd", pid)
	open, _ = os.ReadDir(table)
	return table, open
}

// openFiles counts the descriptors that a process has for files in a directory.
func openFiles(pid int, dir string) (n int) {
	table, open := descriptors(pid)
	for _, d := range open {
		if file, err := os.Readlink(filepath.Join(table, d.Name())); err == nil && filepath.Dir(file) == dir {
			n++
		}
	}
	return n
}

// FailingLogDisk describes the disk of LogDir while it hangs; otherwise it is empty.
func (s *Supervisor) FailingLogDisk() []*musterv1.FailingDependency { return s.logDisk.Failing() }
