package debugsocket

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/server/ops"
)

// Name is the socket's file name.
const Name = "debug.sock"

// Config describes a socket.
type Config struct {
	// Dir is created if it is missing.
	Dir    string
	Logger *slog.Logger
	// TookOver is set in the successor of a process that still has the socket, which it replaces when the channel
	// is closed. Without it, the socket of a running process is left alone.
	TookOver <-chan struct{}
}

// Start serves the socket in the background until stop is called. A failure is only logged, and a disk that hangs
// delays stop by at most disk.Patience.
func Start(cfg Config) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if cfg.TookOver != nil {
			select {
			case <-cfg.TookOver:
			case <-ctx.Done():
				return
			}
		}
		serve(ctx, cfg)
	}()
	return func() {
		cancel()
		<-ended
	}
}

// serve keeps a socket that a hung disk creates late.
func serve(ctx context.Context, cfg Config) {
	path := filepath.Join(cfg.Dir, Name)
	server := &http.Server{
		Handler: ops.WithProfiles(http.NotFoundHandler()), ReadHeaderTimeout: 5 * time.Second, IdleTimeout: time.Minute,
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelDebug),
	}
	// Only the operations of files, which run one at a time, use these.
	var created os.FileInfo
	var serving sync.WaitGroup
	files := disk.New(cfg.Dir).Files()

	err := files.Do(func() error {
		listener, info, err := listen(path, cfg.TookOver != nil)
		if err == nil {
			created = info
			serving.Go(func() { _ = server.Serve(listener) }) // it ends with Close
		}
		return err
	})
	if err != nil {
		cfg.Logger.Warn("profiles are not served", "socket", path, "error", err)
	}

	<-ctx.Done()
	_ = server.Close()
	_ = files.Close(func() error { // a socket that stays is replaced at the next start
		serving.Wait()
		if now, err := os.Lstat(path); err != nil || !os.SameFile(now, created) {
			return err // a successor has replaced it
		}
		return os.Remove(path)
	})
}

// listen creates the socket under another name, so that it appears with its final mode, and replaces an
// earlier one without a gap.
func listen(path string, replace bool) (net.Listener, os.FileInfo, error) {
	if !replace && inUse(path) {
		return nil, nil, errors.New("another process has the socket; give each its own data directory")
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, nil, err
	}
	temporary := filepath.Join(dir, "."+rand.Text()[:len(Name)-1]) // the length of a socket's path is limited
	config := net.ListenConfig{Control: func(_, _ string, conn syscall.RawConn) error {
		return conn.Control(restrictMode)
	}}
	listener, err := config.Listen(context.Background(), "unix", temporary)
	if errors.Is(err, syscall.EINVAL) {
		err = errors.New("its path is too long for a socket; use a shorter data directory")
	}
	if err != nil {
		return nil, nil, err
	}
	info, err := publish(temporary, path)
	if err != nil {
		return nil, nil, errors.Join(err, listener.Close())
	}
	listener.(*net.UnixListener).SetUnlinkOnClose(false)
	return listener, info, nil
}

func publish(temporary, path string) (os.FileInfo, error) {
	if err := os.Chmod(temporary, 0o600); err != nil {
		return nil, err
	}
	info, err := os.Lstat(temporary)
	if err != nil {
		return nil, err
	}
	return info, os.Rename(temporary, path)
}

func inUse(path string) bool {
	conn, err := net.Dial("unix", path)
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}
