package handover

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"
)

// answerTimeout is how long a gateway may take to notice the signal.
const answerTimeout = 5 * time.Second

// outcome is the result of a restart.
type outcome struct {
	PID   int    `json:"pid,omitempty"`
	Error string `json:"error,omitempty"`
}

// outcomePath is the Unix socket on which Restart waits for the outcome.
func outcomePath(pid int) string {
	return filepath.Join(os.TempDir(), fmt.Sprintf("muster-gateway-%d.sock", pid))
}

// Restart makes the gateway with a process id hand over to a new process, and returns the id of that.
// Both must have the same temporary directory.
func Restart(ctx context.Context, pid int) (successor int, err error) {
	path := outcomePath(pid)
	_ = os.Remove(path) // of a call that was killed; Listen reports a failure
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		return 0, err
	}
	defer l.Close()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	// The gateway may run as another user than root, who can signal it.
	if err := os.Chmod(path, 0o666); err != nil { //nolint:gosec // it only receives a message to print
		return 0, err
	}
	if err := askToRestart(pid); err != nil {
		return 0, fmt.Errorf("signal process %d: %w", pid, err)
	}
	_ = l.SetDeadline(time.Now().Add(answerTimeout)) // Accept fails too if l is closed
	conn, err := l.Accept()
	if err != nil {
		return 0, fmt.Errorf("process %d does not answer: it is still starting, is a release without handovers, or has another %s", pid, os.TempDir())
	}
	_ = l.Close() // frees the path for another call, which learns that a restart is in progress
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(readyTimeout + answerTimeout))
	var o outcome
	if err := json.NewDecoder(conn).Decode(&o); err != nil {
		return 0, fmt.Errorf("process %d has not reported the outcome: %w", pid, err)
	}
	if o.Error != "" {
		return 0, fmt.Errorf("process %d was not replaced: %s", pid, o.Error)
	}
	return o.PID, nil
}

// answering runs a restart, and reports its outcome to a call of Restart, if one waits.
func answering(restart func() (successor int, err error)) {
	conn, unasked := net.DialTimeout("unix", outcomePath(os.Getpid()), time.Second)
	pid, err := restart()
	if unasked != nil {
		return
	}
	defer conn.Close()
	o := outcome{PID: pid}
	if err != nil {
		o.Error = err.Error()
	}
	_ = conn.SetDeadline(time.Now().Add(time.Second))
	_ = json.NewEncoder(conn).Encode(o) // the log has it too
}
