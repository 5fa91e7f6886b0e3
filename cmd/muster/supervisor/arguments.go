package supervisor

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// ErrArguments is wrapped by the error of Run if Envoy can never start with Config.Args.
var ErrArguments = errors.New("invalid arguments for Envoy")

// Argument returns the value of one of Envoy's flags, and whether args have the flag.
func Argument(args []string, flag string) (value string, found bool) {
	for i, arg := range args {
		// Envoy takes a flag and its value as one argument too, but only with a space between them.
		if name, value, joined := strings.Cut(arg, " "); name == flag {
			if !joined && i+1 < len(args) {
				value = args[i+1]
			}
			return value, true
		}
	}
	return "", false
}

// without returns args without a flag and its value.
func without(args []string, flag string) []string {
	if i := slices.Index(args, flag); i >= 0 {
		return slices.Concat(args[:i], args[min(i+2, len(args)):])
	}
	return slices.DeleteFunc(slices.Clone(args), func(arg string) bool { return strings.HasPrefix(arg, flag+" ") })
}

// ownArguments returns the operator's arguments without those that repeat what the supervisor does. It refuses
// those that the supervisor cannot leave to the operator, and those with which Envoy exits instead of serving.
func ownArguments(args []string) ([]string, error) {
	for _, refused := range []struct {
		why   string
		flags []string
	}{
		{"the agent writes the bootstrap; add to it with --config-yaml", []string{"-c", "--config-path"}},
		{"the agent sets it for hot restarts", []string{"--restart-epoch", "--base-id-path"}},
		{"Envoy would exit at once", []string{"--version", "--hot-restart-version", "-h", "--help"}},
	} {
		for _, flag := range refused.flags {
			if _, found := Argument(args, flag); found {
				return nil, fmt.Errorf("%w: %s: %s", ErrArguments, flag, refused.why)
			}
		}
	}
	if mode, found := Argument(args, "--mode"); found && mode != "serve" {
		return nil, fmt.Errorf("%w: --mode %s: Envoy would exit at once", ErrArguments, mode)
	}
	return slices.DeleteFunc(without(args, "--mode"), func(arg string) bool { return arg == "--use-dynamic-base-id" }), nil
}

// arguments returns all arguments of a process. The operator's replace the defaults, because Envoy refuses a
// flag that is given twice.
func (p *process) arguments(drainTime time.Duration) []string {
	args := []string{"-c", filepath.Join(p.dir, bootstrapFile), "--restart-epoch", strconv.Itoa(p.epoch)}
	byDefault := func(flag, value string) string {
		if own, found := Argument(p.own, flag); found {
			return own
		}
		args = append(args, flag, value)
		return value
	}
	drain, _ := strconv.Atoi(byDefault("--drain-time-s", strconv.Itoa(int(math.Ceil(drainTime.Seconds()))))) // Envoy refuses what is no number
	byDefault("--parent-shutdown-time-s", strconv.Itoa(drain+5))
	// The logger "misc" warns of each deprecated field in each resource, which operators cannot change.
	if _, excludes := Argument(p.own, "--enable-fine-grain-logging"); !excludes {
		byDefault("--component-log-level", "misc:error")
	}
	if p.epoch > 0 {
		byDefault("--base-id", p.baseID)
		return append(args, p.own...)
	}
	if p.dynamicBaseID() {
		args = append(args, "--use-dynamic-base-id")
	}
	return slices.Concat(args, []string{"--base-id-path", filepath.Join(p.dir, baseIDFile)}, p.own)
}

func (p *process) dynamicBaseID() bool {
	_, fixed := Argument(p.own, "--base-id")
	return !fixed
}

// blameArguments returns an error if the operator's arguments are why the last process has exited: Envoy
// initializes without them, but neither before nor after that with them. No Envoy may be running.
func (s *Supervisor) blameArguments(ctx context.Context) error {
	s.proven = s.proven || len(s.cfg.Args) == 0 || time.Since(s.current.began) > settledAfter
	if s.proven || !exitedItself(s.current.err) {
		return nil
	}
	if _, err := s.initialize(ctx, s.cfg.Args); !exitedItself(err) {
		s.proven = err == nil
		return nil
	}
	if _, err := s.initialize(ctx, nil); err != nil {
		return nil //nolint:nilerr // something else is wrong, which may pass
	}
	// A shortage that outlasts the backoff is taken as permanent: the agent or Envoy itself may hold the address.
	if reason, err := s.initialize(ctx, s.cfg.Args); exitedItself(err) && (!mayPass(reason) || s.pause == maxPause) {
		return fmt.Errorf("%w: %s", ErrArguments, reason)
	}
	return nil
}

// exitedItself reports whether a process has failed with an exit status, and not by a signal.
func exitedItself(err error) bool {
	exit, is := errors.AsType[*exec.ExitError](err)
	return is && exit.Exited()
}

// mayPass reports whether Envoy has failed for lack of something that others can release.
func mayPass(reason string) bool {
	return slices.ContainsFunc([]syscall.Errno{syscall.EADDRINUSE, syscall.ENOSPC, syscall.ENOMEM, syscall.EMFILE, syscall.ENFILE}, func(e syscall.Errno) bool {
		return strings.Contains(strings.ToLower(reason), e.Error()) || strings.Contains(reason, fmt.Sprintf("errno=%d ", e))
	})
}

// initialize runs an Envoy that exits before it would serve, and returns what it gives as the reason for a failure.
func (s *Supervisor) initialize(ctx context.Context, own []string) (reason string, err error) {
	p := &process{program: s.program, began: time.Now(), own: append([]string{"--mode", "init_only"}, own...)}
	defer p.removeSharedMemory()
	defer p.exited()
	if err := s.prepare(p); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, stopTime)
	defer cancel()
	var output bytes.Buffer
	cmd := s.command(ctx, p)
	cmd.Stderr = &output
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	if err = cmd.Run(); err != nil {
		reason = cmp.Or(reasonIn(output.String()), err.Error())
	}
	return reason, err
}

// reasonIn returns the error in Envoy's output: the paragraph before its usage, or else its last message outside the log.
func reasonIn(output string) string {
	if _, rest, found := strings.Cut(output, "PARSE ERROR:"); found {
		reason, _, _ := strings.Cut(rest, "\n\n")
		return strings.Join(strings.Fields(strings.Replace(reason, "\n", ": ", 1)), " ")
	}
	lines := strings.Split(strings.TrimSpace(output), "\n")
	for _, line := range slices.Backward(lines) {
		if line != "" && !strings.HasPrefix(line, "[") {
			return line
		}
	}
	return lines[len(lines)-1]
}
