package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/sleep"
)

// process is a running muster. Its data directory and its log are named after it.
type process struct {
	name, role string
	dir, log   string
	// ops is the address of its metrics, http and https those of a data plane's traffic.
	ops, http, https string

	cmd    *exec.Cmd
	exited chan struct{}

	logged int64 // bytes of the log that samples have read
}

// run starts a command of muster, such as server, in a data directory of its own.
func (s *site) run(role, name string, args ...string) (*process, error) {
	p := &process{name: name, role: role, dir: filepath.Join(s.dir, name), exited: make(chan struct{})}
	p.log = p.dir + ".log"
	log, err := os.Create(p.log)
	if err != nil {
		return nil, err
	}
	defer func() { _ = log.Close() }()                                                      // the process has its own descriptor
	p.cmd = exec.Command(s.muster, append([]string{role, "--data-dir", p.dir}, args...)...) //nolint:noctx // end stops it
	p.cmd.Env = []string{"XDG_CONFIG_HOME=" + s.dir}
	p.cmd.Stdout, p.cmd.Stderr = log, log
	childproc.EndWithParent(p.cmd, syscall.SIGKILL)
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.exited)
		_ = p.cmd.Wait() // checkRunning reports a process that ended early
	}()
	return p, nil
}

// end sends a signal and waits for the process, which is killed after half a minute.
func (p *process) end(signal syscall.Signal) {
	_ = p.cmd.Process.Signal(signal) // it may have ended
	kill := time.AfterFunc(30*time.Second, func() { _ = p.cmd.Process.Kill() })
	defer kill.Stop()
	<-p.exited
}

// until repeats try until it succeeds, the process ends, or a minute has passed.
func (p *process) until(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := try()
		if err == nil {
			return nil
		}
		if exit := p.checkRunning(); exit != nil {
			return errors.Join(err, exit)
		}
		if !sleep.For(ctx, 100*time.Millisecond) {
			return fmt.Errorf("%s: %w\n%s", p.name, err, p.lastLines())
		}
	}
}

// checkRunning returns an error if the process has exited.
func (p *process) checkRunning() error {
	select {
	case <-p.exited:
		return fmt.Errorf("%s has exited:\n%s", p.name, p.lastLines())
	default:
		return nil
	}
}

func (p *process) lastLines() string {
	data, _ := os.ReadFile(p.log) // only for a message
	lines := strings.Split(string(data), "\n")
	return strings.Join(lines[max(0, len(lines)-10):], "\n")
}
