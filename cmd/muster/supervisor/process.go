package supervisor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/disk"
)

// process is an Envoy that was started. A nil process is one that does not run.
type process struct {
	pid     int
	epoch   int // counts hot restarts
	program *program
	own     []string // the operator's arguments
	began   time.Time
	done    chan struct{} // closed when it has exited
	err     error         // how it exited; set before done is closed

	dir    string     // has its bootstrap and, in epoch 0, its baseIDFile
	baseID string     // inherited in a hot restart; empty in epoch 0
	socket string     // of its admin interface
	disk   *disk.Disk // that of dir

	lastBaseID string // what readBaseID returned at its exit; set before done is closed

	temporary string // its own directory, for what cannot be created elsewhere; empty for none

	maxLogFiles int // see checkLogFiles; 0 before the first check

	listeners map[string]bool // those that were active when a successor started
	rescued   bool            // a successor has failed, and its own program was started in that one's place
}

func (p *process) running() bool {
	if p == nil {
		return false
	}
	select {
	case <-p.done:
		return false
	default:
		return true
	}
}

// stop terminates the process without draining it, and waits for it. It signals the process group,
// because the program may be a wrapper script.
func (p *process) stop() {
	if !p.running() {
		return
	}
	_ = syscall.Kill(-p.pid, syscall.SIGTERM)
	select {
	case <-p.done:
	case <-time.After(stopTime): // vet:allow an unreferenced timer is garbage collected
		_ = syscall.Kill(-p.pid, syscall.SIGKILL)
		<-p.done
	}
}

// start runs s.program as the current process: by a hot restart if there is a parent.
func (s *Supervisor) start(parent *process) (err error) {
	p := &process{program: s.program, own: s.cfg.Args, began: time.Now(), done: make(chan struct{})}
	if parent != nil {
		p.epoch = parent.epoch + 1
		if p.baseID, err = parent.readBaseID(); err != nil {
			return fmt.Errorf("start Envoy: %w", err)
		}
		clearInitializing(p.baseID)
	}
	defer func() {
		if err != nil {
			p.removeTemporary()
		}
	}()
	if err := s.prepare(p); err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	cmd := s.command(context.Background(), p) // stop ends it
	detach := s.output.attach(cmd)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start Envoy: %w", err)
	}
	p.pid = cmd.Process.Pid
	s.cfg.Logger.Info("Envoy started", "program", cmd.Path, "pid", p.pid, "epoch", p.epoch)
	s.current, s.parent = p, parent
	s.socket.Store(&p.socket)
	go func() {
		defer close(p.done)
		p.err = cmd.Wait()
		detach()
		p.exited()
		s.cfg.Logger.Info("Envoy exited", "pid", p.pid, "epoch", p.epoch)
	}()
	return nil
}

// command returns the command of a prepared process.
func (s *Supervisor) command(ctx context.Context, p *process) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.program.path(), p.arguments(s.cfg.DrainTime)...)
	cmd.WaitDelay = time.Second
	// Envoy's configuration can read its environment, and has no use for the join token or the cache key.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MUSTER_") })
	// Envoy must not get the signals of a terminal, which are for the supervisor.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	// Envoy arranges this itself, but not with --disable-hot-restart or below a wrapper script; it would then
	// share its ports with the next one.
	childproc.EndWithParent(cmd, syscall.SIGTERM)
	return cmd
}

// exited cleans up after a process.
func (p *process) exited() {
	if p.dir != "" {
		p.lastBaseID, _ = p.readBaseID() // empty if Envoy has not come so far
	}
	p.removeTemporary()
}

// sharedMemory is the file that the Envoys of a base id share.
func sharedMemory(baseID string) string { return "/dev/shm/envoy_shared_memory_" + baseID + "0" }

// removeSharedMemory removes the file that Envoy leaves behind for each dynamic base id. The process and its
// predecessors must have exited.
func (p *process) removeSharedMemory() {
	if p.lastBaseID != "" && p.dynamicBaseID() {
		_ = os.Remove(sharedMemory(p.lastBaseID))
	}
}

// clearInitializing resets the flag that a starting Envoy sets in the shared memory of its base id.
// One that fails to start leaves the flag set, and every later hot restart would fail with "previous
// envoy process is still initializing". No Envoy of that base id may be starting.
//
// The flags are the last 64-bit word. If they cannot be reset, the hot restart fails and is reported.
func clearInitializing(baseID string) {
	f, err := os.OpenFile(sharedMemory(baseID), os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return
	}
	var flags [8]byte
	at := info.Size() - int64(len(flags))
	if _, err := f.ReadAt(flags[:], at); err == nil && flags == [8]byte{1} {
		_, _ = f.WriteAt([]byte{0}, at)
	}
}
