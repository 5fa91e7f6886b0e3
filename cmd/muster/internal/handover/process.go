package handover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"sync"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/musterhq/muster/dataplane/gateway"
)

// readyTimeout is how long a successor may take. It is below systemd's default limit for a reload.
const readyTimeout = time.Minute

var (
	errStopping = errors.New("it is shutting down")
	errBusy     = errors.New("a restart is in progress")
)

// Process is this process's part in handovers. Call NewGateway, Run and Close, in that order.
type Process struct {
	sockets     *sockets
	predecessor *predecessor // nil in the first process
	refusal     error        // why no successor could live on
	restarting  sync.Mutex

	// Set by NewGateway.
	gateway *gateway.Gateway
	group   string
	log     *slog.Logger
}

// Open returns the Process. successor is the value of Flag.
func Open(successor bool) (p *Process, err error) {
	p = &Process{sockets: newSockets()}
	if !successor {
		p.refusal = checkSupervisor(os.Getpid(), os.Getppid(), os.Getenv)
		p.sockets.accept()
	} else if p.predecessor, err = meetPredecessor(p.sockets); err != nil {
		return nil, fmt.Errorf("--%s is only for the process that a restart starts: %w", Flag, err)
	}
	return p, nil
}

// checkSupervisor returns an error if the end of the first process is known to end its successor too.
func checkSupervisor(pid, parent int, getenv func(string) string) error {
	// Processes inherit these variables, and systemd before 248 sets only the second.
	isUnit := getenv("SYSTEMD_EXEC_PID") == strconv.Itoa(pid) || (getenv("SYSTEMD_EXEC_PID") == "" && getenv("INVOCATION_ID") != "" && parent == 1)
	switch {
	case pid == 1:
		return errors.New("it is the first process of a container, which would end with it; replace the container instead")
	case isUnit && getenv("NOTIFY_SOCKET") == "":
		return errors.New("systemd would stop the new process; add NotifyAccess=main to the unit, and restart it")
	}
	return nil
}

// TookOver returns a channel that is closed when this process has taken over. It is nil in the first process.
func (p *Process) TookOver() <-chan struct{} {
	if p.predecessor == nil {
		return nil
	}
	return p.sockets.accepting
}

// Close tells a predecessor that is still waiting why this process ends. err may be nil.
func (p *Process) Close(err error) {
	if p.predecessor != nil && err != nil {
		_ = p.predecessor.tell(report{Failed: err.Error()}) // fails after a handover
	}
}

// NewGateway is gateway.New for a gateway that takes part in handovers.
func (p *Process) NewGateway(cfg gateway.Config) (_ *gateway.Gateway, err error) {
	cfg.Listen, cfg.Successor = p.sockets.listen, p.predecessor != nil
	cfg.Paused = func() bool { // a successor that has failed must not take the subscription
		select {
		case <-p.sockets.accepting:
			return false
		default:
			return errors.Is(p.status().shortfall(p.predecessor.status), errUnfit)
		}
	}
	p.group, p.log = cfg.Group, cfg.Logger
	p.gateway, err = gateway.New(cfg)
	return p.gateway, err
}

// Run calls run, which runs the gateway, and meanwhile restarts it at SIGUSR2. When a successor has taken over,
// the context of run ends with the cause gateway.ErrReplaced. If that successor then fails under systemd, Run
// returns without waiting for run, and the caller must exit: systemd notices the failure only then.
func (p *Process) Run(ctx context.Context, run func(context.Context) error) error {
	signals := make(chan os.Signal, 1)
	notifyOfRestarts(signals)
	defer signal.Stop(signals)
	var parts sync.WaitGroup
	defer parts.Wait()
	defer context.AfterFunc(ctx, p.gateway.ShortenDrain)()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	ended := make(chan error, 2) // run and one successor
	go func() { ended <- run(ctx) }()
	if p.predecessor != nil {
		parts.Go(func() { p.takeOver(ctx, stop) })
	}
	for {
		select {
		case err := <-ended:
			return err
		case <-signals:
			parts.Go(func() { answering(func() (int, error) { return p.restart(ctx, stop, ended) }) })
		}
	}
}

// takeOver lets the sockets accept when the predecessor agrees, or else calls stop.
func (p *Process) takeOver(ctx context.Context, stop context.CancelCauseFunc) {
	if err := p.predecessor.await(ctx, p.status); err == nil {
		p.sockets.accept()
		p.log.Info("took over from the old process", "pid", os.Getpid())
	} else if ctx.Err() == nil {
		p.log.Error("cannot take over", "error", err)
		p.Close(err)
		stop(nil)
	}
}

// restart hands over to a successor and returns its process id. It sends a later failure of that to ended.
func (p *Process) restart(ctx context.Context, stop context.CancelCauseFunc, ended chan<- error) (pid int, err error) {
	defer func() {
		if err != nil {
			p.log.Error("restart failed; this process was not replaced", "error", err)
		}
	}()
	if !p.restarting.TryLock() {
		return 0, errBusy
	}
	defer p.restarting.Unlock()
	successor, err := p.handOver(ctx)
	if err != nil {
		return 0, err
	}
	stop(gateway.ErrReplaced)
	pid = successor.Process.Pid
	p.log.Info("the new process has taken over; draining", "pid", pid)
	supervised, err := systemd.SdNotify(false, "MAINPID="+strconv.Itoa(pid))
	if err != nil {
		p.log.Error("cannot tell systemd of the new process", "error", err)
	}
	go func() { // normally the successor outlives this process
		if err := successor.Wait(); err != nil && supervised {
			ended <- fmt.Errorf("the new process has failed after the handover: %w", err)
		}
	}()
	p.sockets.awaitClosed() // from the answer on, the successor gets all new connections
	return pid, nil
}

// handOver returns a successor that accepts connections. After an error the gateway goes on as before.
func (p *Process) handOver(ctx context.Context) (*exec.Cmd, error) {
	select {
	case <-p.sockets.accepting: // the predecessor may have announced this process a moment before
	case <-ctx.Done():
	}
	if ctx.Err() != nil {
		return nil, errStopping
	}
	if p.refusal != nil {
		return nil, p.refusal
	}
	p.log.Info("restarting", "program", os.Args[0])
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	resume, err := p.gateway.Client().Suspend(ctx)
	if err != nil {
		return nil, err
	}
	addresses, files, err := p.sockets.files()
	defer closeAll(files...)
	var successor *exec.Cmd
	if err == nil {
		successor, err = startSuccessor(ctx, os.Args, offer{addresses, p.status()}, files)
	}
	if err != nil {
		resume()
	}
	return successor, err
}
