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
	return tempDir(prefix, use, os.TempDir(), memory) // the system's directory is often on the disk that has failed
}

// MemoryDir is TempDir for when a disk hangs: it prefers a directory that is on no disk.
func MemoryDir(prefix string, use func(dir string) error) (string, error) {
	return tempDir(prefix, use, memory, os.TempDir())
}

// memory is a file system in memory, which Envoy needs in any case.
const memory = "/dev/shm"

func tempDir(prefix string, use func(dir string) error, parents ...string) (string, error) {
	var failed error
	for _, parent := range parents {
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
