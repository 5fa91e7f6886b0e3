package agent

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"time"

	extprocv3 "github.com/envoyproxy/go-control-plane/envoy/service/ext_proc/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/musterhq/muster/extension"
)

// stopGrace is how long Stop waits for calls.
const stopGrace = 2 * time.Second

// Server runs a host's plugins for an Envoy.
type Server struct {
	host    *extension.Host
	grpc    *grpc.Server
	stop    context.CancelFunc
	running sync.WaitGroup
}

// Start runs the host. The caller must call Stop.
func Start(host *extension.Host) *Server {
	ctx, stop := context.WithCancel(context.Background())
	s := &Server{host: host, stop: stop, grpc: grpc.NewServer(
		grpc.WaitForHandlers(true),
		grpc.MaxRecvMsgSize(32<<20),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
		// Fixed windows spare each call the ping that measures the link, workers the growing of a stack.
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(16<<20), grpc.NumStreamWorkers(64),
	)}
	extprocv3.RegisterExternalProcessorServer(s.grpc, processor{host, newBodyRoom(host.LargeBodies().Memory())})
	host.Register(s.grpc)
	s.running.Go(func() { host.Run(ctx) })
	return s
}

// Listen serves on a Unix socket. It replaces one that a killed agent has left.
func (s *Server) Listen(path string) error {
	if info, err := os.Lstat(path); err == nil && info.Mode().Type() == fs.ModeSocket {
		if conn, err := net.DialTimeout("unix", path, time.Second); err == nil {
			_ = conn.Close()
			return fmt.Errorf("socket for plugins: another process listens on %s", path)
		}
		_ = os.Remove(path) // or Listen fails
	}
	ln, err := net.Listen("unix", path)
	if err != nil {
		return fmt.Errorf("socket for plugins: %w", err)
	}
	if err := os.Chmod(path, 0o660); err != nil {
		_ = ln.Close()
		return fmt.Errorf("socket for plugins: %w", err)
	}
	s.running.Go(func() {
		if err := s.grpc.Serve(ln); err != nil {
			s.host.Logger.Error("the socket for plugins is closed", "error", err)
		}
	})
	return nil
}

// Stop ends the calls, then the plugins.
func (s *Server) Stop() {
	late := time.AfterFunc(stopGrace, s.grpc.Stop)
	s.grpc.GracefulStop()
	late.Stop()
	s.stop()
	s.running.Wait()
}
