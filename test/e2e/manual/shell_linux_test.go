package manual

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/test/e2e/envoy"
)

const (
	// role makes the test binary act as muster, as stand-ins for other services, or as the first process of the namespaces.
	role = "TEST_MANUAL_ROLE"
	repo = "../../.."
)

func TestMain(m *testing.M) {
	switch os.Getenv(role) {
	case "muster":
		ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		os.Exit(cli.Run(ctx, os.Args[1:], cli.OSEnv()))
	case "stand-ins":
		fmt.Println(serveStandIns(os.Args[1:]))
		os.Exit(1)
	case "init":
		fmt.Println(becomeShell())
		os.Exit(1)
	}
	os.Exit(testmode.Tune(m).Run())
}

// becomeShell prepares the new namespaces and replaces the process with bash. It returns only on failure.
func becomeShell() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	bash, err := exec.LookPath("bash")
	// Envoy names its shared memory after a number that is unique only within a network namespace.
	err = errors.Join(err, unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, lo), unix.Mount("tmpfs", "/dev/shm", "tmpfs", 0, ""), os.Setenv(role, "muster"))
	if err != nil {
		return err
	}
	return syscall.Exec(bash, []string{"bash", "-o", "pipefail"}, os.Environ())
}

// shell is a bash with an empty home directory, and muster and perhaps envoy on its PATH.
type shell struct {
	t        *testing.T
	home     string
	hasEnvoy bool
	patience time.Duration // bounds one command or wait
	input    io.Writer
	codes    *bufio.Reader // a line for each finished command
	kill     func()
	typed    []string
}

// startShell starts a shell in its home directory, which has a link to the repository's examples.
func startShell(t *testing.T) *shell {
	t.Helper()
	testmode.SkipIfShort(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	s := &shell{t: t, home: t.TempDir(), patience: 2 * time.Minute}
	bin := t.TempDir()
	self, err := os.Executable()
	check(err)
	examples, err := filepath.Abs(repo + "/examples")
	check(err)
	envoys, err := envoy.Binaries()
	check(errors.Join(err, os.Symlink(self, filepath.Join(bin, "muster")), os.Symlink(examples, filepath.Join(s.home, "examples"))))
	if s.hasEnvoy = len(envoys) > 0; s.hasEnvoy {
		check(os.Symlink(envoys[0].Path, filepath.Join(bin, "envoy")))
	}

	cmd := exec.Command(self)
	cmd.Dir = s.home
	cmd.Env = []string{role + "=init", "HOME=" + s.home, "TMPDIR=" + bin, "PATH=" + bin + ":" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWNS,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	s.input, err = cmd.StdinPipe()
	check(err)
	codes, err := cmd.StdoutPipe()
	check(err)
	s.codes = bufio.NewReader(codes)
	if err := cmd.Start(); err != nil {
		t.Skipf("user namespaces are not available: %v", err)
	}
	s.kill = func() { _ = cmd.Process.Kill() } // which ends every process in the namespace
	t.Cleanup(func() {
		s.kill()
		_ = cmd.Wait() // reports the kill
		for i, text := range s.typed {
			if out := s.output(i); t.Failed() && (i+1 == len(s.typed) || s.typed[i+1] != text) {
				t.Logf("$ %s\n%s", text, out[max(0, len(out)-3000):])
			}
		}
	})
	_, _ = io.WriteString(s.input, "echo ready\n") // a failure shows in the reply
	if reply, _ := s.codes.ReadString('\n'); reply != "ready\n" {
		t.Skipf("cannot set up the namespaces: %s", reply)
	}
	return s
}

// run types a command and returns its number and exit code.
func (s *shell) run(text string) (n, code int) {
	s.t.Helper()
	n, s.typed = len(s.typed), append(s.typed, text)
	timeout := time.AfterFunc(s.patience, s.kill)
	defer timeout.Stop()
	_, typeErr := fmt.Fprintf(s.input, "{ %s\n} </dev/null >~/.output-%d 2>&1; echo $?\n", text, n)
	line, readErr := s.codes.ReadString('\n')
	code, err := strconv.Atoi(strings.TrimSpace(line))
	if err := errors.Join(typeErr, readErr, err); err != nil {
		s.t.Fatalf("%s: timed out, or the shell exited: %v", text, err)
	}
	return n, code
}

// output returns what command n has printed so far.
func (s *shell) output(n int) string {
	out, _ := os.ReadFile(filepath.Join(s.home, ".output-"+strconv.Itoa(n))) // missing if it never ran
	return string(out)
}

func (s *shell) must(text string) {
	s.t.Helper()
	if _, code := s.run(text); code != 0 {
		s.t.Fatalf("%s: exit code %d", text, code)
	}
}

func (s *shell) eventually(what string, done func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(s.patience); !done(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("timed out waiting for: %s", what)
		}
	}
}

// until repeats a command until it succeeds.
func (s *shell) until(text string) {
	s.t.Helper()
	s.eventually(text, func() bool { _, code := s.run(text); return code == 0 })
}
