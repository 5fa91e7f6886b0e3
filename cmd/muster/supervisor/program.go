package supervisor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// program is an Envoy binary. It is held open, so that it can be started after its file was replaced.
type program struct {
	file *os.File
	info os.FileInfo
}

func openProgram(path string) (*program, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		_ = file.Close()
		return nil, err
	}
	return &program{file, info}, nil
}

// path returns a name by which the program can be executed.
func (p *program) path() string {
	if installed, err := os.Stat(p.file.Name()); err != nil || !same(installed, p.info) {
		held := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), p.file.Fd())
		if _, err := os.Stat(held); err == nil { // only Linux has it
			return held
		}
	}
	return p.file.Name()
}

func same(a, b os.FileInfo) bool {
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// hotRestartVersion is what two programs must have in common for one to take over from the other.
func (p *program) hotRestartVersion(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, stopTime)
	defer cancel()
	cmd := exec.CommandContext(ctx, p.path(), "--hot-restart-version")
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("envoy --hot-restart-version: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}
