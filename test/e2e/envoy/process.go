package envoy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/childproc"
)

// Binary is an installed Envoy.
type Binary struct {
	Version, Path string
	// SotW selects the state-of-the-world protocol, PerType a stream for each type instead of
	// ADS.
	SotW, PerType bool
}

// Name is the version, with the protocol when it is not delta.
func (b Binary) Name() string {
	name := b.Version
	if b.SotW {
		name += sotwSuffix
	}
	if b.PerType {
		name += perTypeSuffix
	}
	return name
}

const sotwSuffix, perTypeSuffix = "-sotw", "-pertype"

// BinariesVariable names what `make e2e` sets: version=path pairs, separated by
// spaces. The suffixes -sotw and -pertype of a version set SotW and PerType.
const BinariesVariable = "MUSTER_E2E_ENVOYS"

// OldVariable names one more Envoy in the same form. Only the tests that are about old Envoys run it.
const OldVariable = "MUSTER_E2E_OLD_ENVOY"

// Binaries reads BinariesVariable, which may be unset. The first is the one for tests
// that need only one.
func Binaries() ([]Binary, error) { return binariesIn(BinariesVariable) }

// OldBinaries reads OldVariable, which may be unset.
func OldBinaries() ([]Binary, error) { return binariesIn(OldVariable) }

func binariesIn(variable string) ([]Binary, error) {
	var all []Binary
	for pair := range strings.FieldsSeq(os.Getenv(variable)) {
		version, path, ok := strings.Cut(pair, "=")
		if !ok {
			return nil, fmt.Errorf("%s: %q is not version=path", variable, pair)
		}
		if _, err := os.Stat(path); err != nil {
			return nil, fmt.Errorf("envoy %s: %w", version, err)
		}
		version, perType := strings.CutSuffix(version, perTypeSuffix)
		version, sotw := strings.CutSuffix(version, sotwSuffix)
		all = append(all, Binary{Version: version, Path: path, SotW: sotw, PerType: perType})
	}
	return all, nil
}

// Config describes an Envoy to start.
type Config struct {
	Binary Binary
	// Bootstrap is the configuration, YAML or JSON.
	Bootstrap []byte
	// Admin is the address of the admin interface in Bootstrap.
	Admin string
	// Dir is the directory for the bootstrap and the log.
	Dir string
	// Concurrency is the number of worker threads; 0 means 1.
	Concurrency int
	// DrainSeconds is how long the connections of a replaced listener stay open; 0 means 1.
	DrainSeconds int
}

// Process is a running Envoy.
type Process struct {
	Admin
	Version string

	cmd     *exec.Cmd
	logPath string
	exited  chan struct{}
	mu      sync.Mutex
	err     error // why it exited
}

// AccessLog is the file of what an Envoy with its files in dir logs of requests.
func AccessLog(dir string) string { return filepath.Join(dir, "access.log") }

// Start runs an Envoy and returns when its admin interface answers. Envoy may have no
// configuration by then; see Admin.WaitReady. The caller must Stop it.
func Start(ctx context.Context, cfg Config) (*Process, error) {
	bootstrap := filepath.Join(cfg.Dir, "bootstrap.yaml")
	if err := os.WriteFile(bootstrap, cfg.Bootstrap, 0o600); err != nil {
		return nil, err
	}
	logPath := filepath.Join(cfg.Dir, "envoy.log")
	log, err := os.Create(logPath)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	concurrency, drain := max(cfg.Concurrency, 1), max(cfg.DrainSeconds, 1)
	cmd := exec.Command(cfg.Binary.Path,
		"-c", bootstrap,
		"--concurrency", fmt.Sprint(concurrency),
		"--disable-hot-restart",
		"--drain-time-s", fmt.Sprint(drain),
		"--parent-shutdown-time-s", fmt.Sprint(drain+1),
		"--log-level", "warning",
		"--file-flush-interval-msec", "50",
	)
	requests, err := os.Create(AccessLog(cfg.Dir))
	if err != nil {
		return nil, err
	}
	defer requests.Close()
	cmd.Stdout, cmd.Stderr = requests, log
	// An Envoy must not outlive a test that was killed.
	childproc.EndWithParent(cmd, syscall.SIGKILL)
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start envoy %s: %w", cfg.Binary.Version, err)
	}
	p := &Process{
		Admin:   Admin{Addr: cfg.Admin},
		Version: cfg.Binary.Version,
		cmd:     cmd,
		logPath: logPath,
		exited:  make(chan struct{}),
	}
	go func() {
		defer close(p.exited)
		err := cmd.Wait()
		p.mu.Lock()
		defer p.mu.Unlock()
		p.err = err
	}()
	if err := p.waitAdmin(ctx); err != nil {
		p.Stop()
		return nil, fmt.Errorf("envoy %s: %w\n%s", p.Version, err, p.LogTail(2000))
	}
	return p, nil
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

func (p *Process) waitAdmin(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		if _, err := p.Get(ctx, "/server_info"); err == nil {
			return nil
		}
		select {
		case <-p.exited:
			p.mu.Lock()
			defer p.mu.Unlock()
			return fmt.Errorf("exited at once: %w", errors.Join(p.err))
		case <-ctx.Done():
			return fmt.Errorf("admin interface did not answer: %w", ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// Running reports whether the process has not exited.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Stop ends the process and waits for it. It may be called twice.
func (p *Process) Stop() {
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.exited:
	case <-time.After(5 * time.Second):
		_ = p.cmd.Process.Kill()
		<-p.exited
	}
}

// LogTail returns the last n bytes of the log.
func (p *Process) LogTail(n int) string {
	log, err := os.ReadFile(p.logPath)
	if err != nil {
		return err.Error()
	}
	return string(bytes.TrimSpace(log[max(0, len(log)-n):]))
}
