package testdns

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/testmode"
)

// insideVariable has the name of the test for which a process was started.
const insideVariable = "MUSTER_TESTDNS_INSIDE"

// Enter runs the test again in a new process with its own network, mounts and processes, and with further
// environment variables. There it returns true, and /etc/resolv.conf is empty. In the first process it reports
// the outcome and returns false. It skips the test where namespaces cannot be created.
func Enter(t *testing.T, env ...string) bool {
	t.Helper()
	if os.Getenv(insideVariable) == t.Name() {
		if err := prepare(t.TempDir()); err != nil {
			t.Skipf("cannot set the namespaces up: %v", err)
		}
		return true
	}
	testmode.SkipIfShort(t)
	t.Parallel()
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.v", "-test.timeout=5m", "-test.run="+pattern)
	cmd.Env = append(append(os.Environ(), env...), insideVariable+"="+t.Name(), "GODEBUG=netdns=go") // as in releases
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS | unix.CLONE_NEWPID}
	if os.Getuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= unix.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}}
	}
	out, err := cmd.CombinedOutput()
	switch {
	case cmd.Process == nil:
		t.Skipf("cannot create namespaces: %v", err)
	case err == nil && strings.Contains(string(out), "--- SKIP: "+t.Name()):
		t.Skipf("%s", out)
	case err != nil || !strings.Contains(string(out), "--- PASS: "+t.Name()):
		t.Errorf("%v\n%s", err, out)
	}
	return false
}

func prepare(dir string) error {
	if os.Getpid() != 1 {
		return errors.New("this is not the process that Enter started")
	}
	file := filepath.Join(dir, "resolv.conf")
	if err := os.WriteFile(file, nil, 0o644); err != nil {
		return err
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return err
	}
	if err := unix.Mount(file, "/etc/resolv.conf", "", unix.MS_BIND, ""); err != nil {
		return err
	}
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(socket) }()
	loopback, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	loopback.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, loopback)
}

// Configure writes the resolv.conf of the namespace: the name servers, and five search domains as in a
// Kubernetes pod, from a.test to e.test. Go reads it at the first lookup, and then at most every five seconds.
func Configure(t *testing.T, servers ...*Server) {
	t.Helper()
	if os.Getenv(insideVariable) == "" || os.Getpid() != 1 {
		t.Fatal("call Enter first")
	}
	text := "search a.test b.test c.test d.test e.test\noptions ndots:5\n"
	for _, s := range servers {
		text += "nameserver " + s.ip + "\n"
	}
	if err := os.WriteFile("/etc/resolv.conf", []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
