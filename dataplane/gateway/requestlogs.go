package gateway

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/logqueue"
	"github.com/musterhq/muster/wire"
)

// requestLogs are the local destinations of the lines for requests.
type requestLogs struct {
	access *logqueue.Queue // nil without an access log
	files  *logqueue.Queue // nil without a directory for logs
}

// newRequestLogs fails if the directory for logs cannot be opened, but not if its disk hangs.
func newRequestLogs(cfg Config) (requestLogs, error) {
	var logs requestLogs
	if cfg.AccessLog != nil {
		logs.access = cfg.Logs.Stream(logqueue.Stdout, cfg.AccessLog)
	}
	if cfg.LogDir == "" {
		return logs, nil
	}
	err := disk.New(cfg.LogDir).Files().Do(func() error {
		root, err := os.OpenRoot(cfg.LogDir)
		if err != nil {
			return err
		}
		return root.Close()
	})
	if err != nil && !errors.Is(err, disk.ErrHung) {
		return logs, fmt.Errorf("directory for logs: %w", err)
	}
	logs.files = cfg.Logs.Directory(cfg.LogDir, func(name string, flag int, perm os.FileMode) (*os.File, error) {
		root, err := os.OpenRoot(cfg.LogDir)
		if err != nil {
			return nil, err
		}
		defer root.Close()
		return root.OpenFile(name, flag, perm)
	})
	return logs, nil
}

// of returns the function that takes the lines of a listener's logger, or nil if they have no destination.
func (l requestLogs) of(logger string) func(line []byte) {
	if file, ok := strings.CutPrefix(logger, wire.FileLogPrefix); ok && l.files != nil {
		return func(line []byte) { l.files.Add(file, line) }
	}
	if l.access == nil {
		return nil
	}
	return func(line []byte) { l.access.Add("", line) }
}

func (l requestLogs) flush() {
	if l.access != nil {
		l.access.Flush()
	}
	if l.files != nil {
		l.files.Flush()
	}
}
