package keycloak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/childproc"
	"github.com/musterhq/muster/internal/sleep"
	"github.com/musterhq/muster/test/e2e/ports"
)

// administrator is the name and the password of the master realm's user.
const administrator = "admin"

// Server is a running Keycloak with a database in memory.
type Server struct {
	// URL has no path.
	URL string

	cmd    *exec.Cmd
	exited chan struct{}
}

// Start returns when Keycloak responds. installed is a distribution after `kc.sh build --db dev-mem`, and is only read; dir gets
// all that Keycloak writes. The caller must Close the server.
func Start(ctx context.Context, installed, dir string) (*Server, error) {
	port, err := ports.Free()
	if err != nil {
		return nil, err
	}
	if err := makeHome(installed, dir); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	s := &Server{URL: "http://127.0.0.1:" + strconv.Itoa(port), exited: make(chan struct{})}
	// A local cache opens no ports for clustering. The management port opens only for health checks and metrics, which are off.
	s.cmd = exec.CommandContext(context.WithoutCancel(ctx), filepath.Join(dir, "bin", "kc.sh"), "start", "--optimized", "--cache=local",
		"--http-enabled=true", "--http-host=127.0.0.1", "--http-port="+strconv.Itoa(port), "--hostname="+s.URL)
	s.cmd.Env = append(os.Environ(),
		"KC_BOOTSTRAP_ADMIN_USERNAME="+administrator, "KC_BOOTSTRAP_ADMIN_PASSWORD="+administrator,
		"JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1",                        // starts sooner
		"DBUS_SYSTEM_BUS_ADDRESS=unix:path="+filepath.Join(dir, "no-bus"), // it would look for SSSD on the machine's bus
	)
	s.cmd.Dir, s.cmd.Stdout, s.cmd.Stderr = dir, log, log
	childproc.EndWithParent(s.cmd, syscall.SIGTERM) // the script passes it on to Java
	if err := s.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start Keycloak: %w", err)
	}
	go func() {
		_ = s.cmd.Wait() // the log has the cause
		close(s.exited)
	}()
	if err := s.waitReady(ctx); err != nil {
		s.Close()
		said, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("start Keycloak: %w\n%s", err, said)
	}
	return s, nil
}

// makeHome makes dir a home of Keycloak, which writes beside the real folder of its script.
func makeHome(installed, dir string) error {
	installed, err := filepath.Abs(installed)
	if err != nil {
		return err
	}
	return errors.Join(
		os.CopyFS(filepath.Join(dir, "bin"), os.DirFS(filepath.Join(installed, "bin"))),
		os.CopyFS(filepath.Join(dir, "conf"), os.DirFS(filepath.Join(installed, "conf"))),
		os.Symlink(filepath.Join(installed, "lib"), filepath.Join(dir, "lib")),
	)
}

func (s *Server) waitReady(ctx context.Context) error {
	for {
		_, err := call(ctx, http.MethodGet, s.URL+"/realms/master", nil, "")
		if err == nil {
			return nil
		}
		select {
		case <-s.exited:
			return errors.New("it has ended")
		default:
		}
		if !sleep.For(ctx, 250*time.Millisecond) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// Close stops Keycloak, and returns when it has ended.
func (s *Server) Close() {
	_ = s.cmd.Process.Signal(syscall.SIGTERM) // it may have ended
	<-s.exited
}
