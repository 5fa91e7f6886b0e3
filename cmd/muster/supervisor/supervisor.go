package supervisor

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Config describes an Envoy. All fields but Args are required.
type Config struct {
	// Path is the program; a name without a slash is looked up in PATH. A new file there takes over
	// from the running one.
	Path string
	// Bootstrap returns the configuration of an Envoy that starts. It is written to Dir, which must
	// exist.
	Bootstrap func(start time.Time) ([]byte, error)
	Dir       string
	// Args are further arguments of the program.
	Args []string
	// Output gets what Envoy prints.
	Output io.Writer
	Logger *slog.Logger
}

// How long things may take.
const (
	// fileInterval is how often the file of the program is looked at.
	fileInterval = 2 * time.Second
	// drainTime is how long an Envoy that hands over waits for its connections to end.
	drainTime = 60 * time.Second
	// stopTime is how long an Envoy may take to stop.
	stopTime = 10 * time.Second
	// minPause and maxPause bound the time between the end of an Envoy and the next start.
	minPause, maxPause = 500 * time.Millisecond, 30 * time.Second
	// settledAfter is how long an Envoy must run for the pause to begin anew.
	settledAfter = time.Minute
)

// Run runs the Envoy until ctx ends. It returns an error only if the first one cannot be started.
func Run(ctx context.Context, cfg Config) error {
	var err error
	if cfg.Path, err = exec.LookPath(cfg.Path); err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	s := &supervisor{cfg: cfg, ended: make(chan *process)}
	defer s.stopAll()
	if err := s.start(0); err != nil {
		return err
	}
	ticker := time.NewTicker(fileInterval)
	defer ticker.Stop()
	pause := minPause
	for {
		select {
		case <-ctx.Done():
			return nil
		case p := <-s.ended:
			delete(s.running, p)
			if p != s.newest {
				cfg.Logger.Info("the previous Envoy has exited", "epoch", p.epoch)
				continue
			}
			cfg.Logger.Error("Envoy exited, restarting it", "error", p.err, "pause", pause)
			s.stopAll() // an older one would keep the ports
			if time.Since(p.began) > settledAfter {
				pause = minPause
			}
			for again := true; again; pause = min(2*pause, maxPause) {
				if !sleep(ctx, pause) {
					return nil
				}
				err := s.start(0)
				if again = err != nil; again {
					cfg.Logger.Error("Envoy cannot be started", "error", err)
				}
			}
		case <-ticker.C:
			s.replace()
		}
	}
}

// sleep reports whether the time passed before ctx ended.
func sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

type supervisor struct {
	cfg     Config
	newest  *process
	running map[*process]struct{}
	ended   chan *process
	refused os.FileInfo // a program that could not take over
}

// process is a running Envoy. Those of one hot restart after the other count their epochs.
type process struct {
	cmd     *exec.Cmd
	epoch   int
	program os.FileInfo
	began   time.Time
	err     error // how it ended; set before it is sent to ended
}

func (s *supervisor) file() string   { return filepath.Join(s.cfg.Dir, "envoy.yaml") }
func (s *supervisor) baseID() string { return filepath.Join(s.cfg.Dir, "envoy-base-id") }

// start runs the program. An epoch above 0 takes over from the one before.
func (s *supervisor) start(epoch int) error {
	program, err := os.Stat(s.cfg.Path)
	if err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	began := time.Now()
	text, err := s.cfg.Bootstrap(began)
	if err == nil {
		err = os.WriteFile(s.file(), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	args := []string{"-c", s.file(), "--restart-epoch", strconv.Itoa(epoch),
		"--drain-time-s", seconds(drainTime), "--parent-shutdown-time-s", seconds(drainTime + 5*time.Second)}
	if epoch == 0 {
		args = append(args, "--use-dynamic-base-id", "--base-id-path", s.baseID())
	} else {
		id, err := os.ReadFile(s.baseID())
		if err != nil {
			return fmt.Errorf("start Envoy: %w", err)
		}
		args = append(args, "--base-id", strings.TrimSpace(string(id)))
	}
	p := &process{cmd: exec.Command(s.cfg.Path, append(args, s.cfg.Args...)...), epoch: epoch, program: program, began: began}
	p.cmd.Stdout, p.cmd.Stderr = s.cfg.Output, s.cfg.Output
	// Envoy must not get the signals of a terminal, which are for the supervisor.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := p.cmd.Start(); err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	s.cfg.Logger.Info("Envoy started", "program", s.cfg.Path, "pid", p.cmd.Process.Pid, "epoch", epoch)
	if s.running == nil {
		s.running = map[*process]struct{}{}
	}
	s.newest, s.running[p] = p, struct{}{}
	go func() {
		p.err = p.cmd.Wait()
		s.ended <- p
	}()
	return nil
}

func seconds(d time.Duration) string { return strconv.Itoa(int(d.Seconds())) }

// replace hands over to a new program, if there is one.
func (s *supervisor) replace() {
	program, err := os.Stat(s.cfg.Path)
	if err != nil || same(program, s.newest.program) || s.refused != nil && same(program, s.refused) || len(s.running) > 1 {
		return // half replaced, or the last hand-over is not done
	}
	if time.Since(program.ModTime()) < fileInterval {
		return // it may still be written
	}
	old, new := s.version("/proc/"+strconv.Itoa(s.newest.cmd.Process.Pid)+"/exe"), s.version(s.cfg.Path)
	if old != new {
		s.refused = program
		s.cfg.Logger.Warn("the new Envoy cannot take over from the running one, and will start when that one exits", "running", old, "new", new)
		return
	}
	if err := s.start(s.newest.epoch + 1); err != nil {
		s.refused = program
		s.cfg.Logger.Error("the new Envoy cannot take over", "error", err)
	}
}

func same(a, b os.FileInfo) bool {
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// version is what two programs must have in common for one to take over from the other.
func (s *supervisor) version(program string) string {
	ctx, cancel := context.WithTimeout(context.Background(), stopTime)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, "--hot-restart-version").Output()
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(string(out))
}

// stopAll ends every Envoy and waits for them.
func (s *supervisor) stopAll() {
	for p := range s.running {
		_ = p.cmd.Process.Signal(syscall.SIGTERM)
		defer time.AfterFunc(stopTime, func() { _ = p.cmd.Process.Kill() }).Stop()
	}
	for len(s.running) > 0 {
		delete(s.running, <-s.ended)
	}
}
