package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

// program is a muster process that can be started again, with one log for all its runs.
type program struct {
	id  string
	log string // file
	// old makes it run the binary of the last release.
	old bool
	// flags are further ones of its command.
	flags []string
	// output, if set, takes the stdout and stderr of its next start instead of the log file.
	output *os.File

	mu     sync.Mutex
	proc   *exec.Cmd
	exited chan struct{}
	ended  bool // by us, or on its way to it
	starts int
	// exitErr is how its last process ended; nil for the exit code 0.
	exitErr error
	// deaths are the ends of processes that nobody here ended.
	deaths []string
	// read is how much of the log unreadLog has returned, or precedes the first start.
	read int64
}

// openLog opens a log file, to which several writers may append.
func openLog(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
}

// launch starts a program on a host, or beside the clients if h is nil. Its stdout is discarded unless it has an output.
func (l *lab) launch(p *program, h *host, args []string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proc != nil {
		return fmt.Errorf("%s runs already", p.id)
	}
	log, err := openLog(p.log)
	if err != nil {
		return err
	}
	defer log.Close()
	if p.starts == 0 {
		if p.read, err = log.Seek(0, io.SeekEnd); err != nil {
			return err
		}
	}
	fmt.Fprintf(log, "--- start %d at %s\n", p.starts, time.Now().Format("15:04:05.000"))
	cmd := exec.Command(l.binary, args...)
	if p.old {
		cmd = exec.Command(l.oldBinary, args...)
	}
	cmd.Env, cmd.Stderr = append(os.Environ(), "GOTRACEBACK=single"), log
	if p.output != nil {
		cmd.Stdout, cmd.Stderr = p.output, p.output
	}
	if h == nil {
		err = cmd.Start()
	} else {
		cmd.Env = append(cmd.Env, "MUSTER_FAILPOINTS="+h.arms)
		err = l.net.Start(h.name, cmd)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", p.id, err)
	}
	exited := make(chan struct{})
	p.proc, p.exited, p.ended = cmd, exited, false
	p.starts++
	l.wg.Go(func() {
		err := cmd.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		if !p.ended {
			p.deaths = append(p.deaths, fmt.Sprintf("%s exited unexpectedly (%v): %s", p.id, err, excerpt(p.lastRun())))
		}
		p.proc, p.exitErr = nil, err
		close(exited)
	})
	return nil
}

// runs reports whether the program's process is there.
func (p *program) runs() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.proc != nil
}

func (p *program) signal(s syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proc == nil {
		return errors.New("it does not run")
	}
	if s == syscall.SIGKILL || s == syscall.SIGTERM {
		p.ended = true
	}
	return p.proc.Process.Signal(s)
}

// done is closed when the process has ended; at once when there is none.
func (p *program) done() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.proc == nil {
		c := make(chan struct{})
		close(c)
		return c
	}
	return p.exited
}

// kill ends the process as a crash does.
func (p *program) kill() {
	done := p.done()
	_ = p.signal(syscall.SIGKILL) // it may have ended by itself
	<-done
}

// stop ends the process as an operator does.
func (p *program) stop(ctx context.Context) error {
	done := p.done()
	_ = p.signal(syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s did not stop within a minute of SIGTERM", p.id)
	}
}

// exitError returns how the last process ended, and nil for the exit code 0.
func (p *program) exitError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.exitErr
}

// logTail returns the end of the program's log.
func (p *program) logTail(bytes int) string {
	data, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	return string(data[max(0, len(data)-bytes):])
}

// unreadLog returns the complete lines that the program has logged since the last call.
func (p *program) unreadLog() (string, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.starts == 0 {
		return "", nil
	}
	data, err := os.ReadFile(p.log)
	if err != nil {
		return "", err
	}
	data = data[p.read:]
	data = data[:bytes.LastIndexByte(data, '\n')+1]
	p.read += int64(len(data))
	return string(data), nil
}

// lastRun returns what the program's process logged since it was started last.
func (p *program) lastRun() string {
	log := p.logTail(256 << 10)
	return log[max(0, strings.LastIndex(log, "--- start ")):]
}

// excerpt is the part of a log that tells why a process ended.
func excerpt(log string) string {
	for _, mark := range []string{"panic: ", "fatal error: ", "DATA RACE", "cannot continue", "cannot go on", "is corrupt"} {
		if i := strings.Index(log, mark); i >= 0 {
			return log[i:min(len(log), i+1500)]
		}
	}
	return log[max(0, len(log)-800):]
}

// takeDeaths returns the ends of processes that nobody here ended.
func (p *program) takeDeaths() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	taken := p.deaths
	p.deaths = nil
	return taken
}

// started is how often the program's process was started.
func (p *program) started() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.starts
}
