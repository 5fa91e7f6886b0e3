package redisserver

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/musterhq/muster/test/e2e/ports"
)

// ErrMissing is the reason to skip a test.
var ErrMissing = errors.New("redis-server is not installed: run make redis")

// Server is a running redis-server. End it with Close.
type Server struct {
	Port int
	Addr string
	cmd  *exec.Cmd
	dir  string
}

// Start runs a server with further lines of configuration and arguments, and waits until it listens.
func Start(config string, args ...string) (*Server, error) {
	return start("port", config, args)
}

// StartTLS is Start for a server that speaks TLS at Addr. config must name its certificate, and may add a plain port.
func StartTLS(config string, args ...string) (*Server, error) {
	return start("port 0\ntls-port", config, args)
}

func start(portOption, config string, args []string) (s *Server, err error) {
	program, err := exec.LookPath("redis-server")
	if err != nil {
		return nil, ErrMissing
	}
	s = &Server{}
	if s.Port, err = ports.Free(); err != nil {
		return nil, err
	}
	if s.dir, err = os.MkdirTemp("", "muster-redis-"); err != nil {
		return nil, err
	}
	file := filepath.Join(s.dir, "redis.conf")
	s.Addr, s.cmd = net.JoinHostPort("127.0.0.1", strconv.Itoa(s.Port)), exec.Command(program, append([]string{file}, args...)...)
	s.cmd.Dir = s.dir
	if err = os.WriteFile(file, fmt.Appendf(nil, "bind 127.0.0.1\n%s %d\nlogfile log\n%s\n", portOption, s.Port, config), 0o600); err == nil {
		err = s.cmd.Start()
	}
	for deadline := time.Now().Add(30 * time.Second); s.cmd.Process != nil && time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		var conn net.Conn
		if conn, err = net.Dial("tcp", s.Addr); err == nil {
			return s, conn.Close()
		}
	}
	log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	s.Close()
	return nil, fmt.Errorf("redis-server: %w\n%s", err, log)
}

// Close kills the server. It may be called again.
func (s *Server) Close() {
	if s.cmd.Process != nil {
		_ = s.cmd.Process.Kill()
		_ = s.cmd.Wait()
	}
	_ = os.RemoveAll(s.dir)
}
