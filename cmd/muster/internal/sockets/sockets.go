package sockets

import (
	"errors"
	"net"
	"os"
	"path/filepath"
)

// Probe returns why a socket cannot be created in dir, or nil.
func Probe(dir string) error {
	path := filepath.Join(dir, "probe.sock") // as long as the longest name
	_ = os.Remove(path)
	ln, err := net.Listen("unix", path)
	if err != nil {
		return err
	}
	return ln.Close()
}

// TempDir creates a private temporary directory for which use, such as Probe, succeeds. The caller removes it.
func TempDir(prefix string, use func(dir string) error) (string, error) {
	var failed error
	// The system's directory is often on the disk that has failed. Envoy needs /dev/shm in any case.
	for _, parent := range []string{os.TempDir(), "/dev/shm"} {
		dir, err := os.MkdirTemp(parent, prefix)
		if err == nil {
			if err = use(dir); err == nil {
				return dir, nil
			}
			_ = os.RemoveAll(dir)
		}
		failed = errors.Join(failed, err)
	}
	return "", failed
}
