package supervisor

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/testmode"
)

// reportingEnvoy prints its epoch and base id, provided that it can read its bootstrap.
const reportingEnvoy = `#!/bin/sh
while [ $# -gt 0 ]; do
	case $1 in
	-c) [ "$(cat "$2")" = "{}" ] || exit 1 ;;
	--restart-epoch) epoch=$2 ;;
	--base-id) id=$2 ;;
	--base-id-path) id=7; echo $id > "$2" ;;
	esac
	shift
done
echo "epoch $epoch has base id $id."
exec sleep 300
`

func TestStart_WithoutAWritableDirectory(t *testing.T) {
	for name, c := range map[string]struct {
		file       string // cannot be written
		from, upTo int    // in these epochs
	}{
		"the bootstrap":         {bootstrapFile, 0, 2},
		"the base id":           {baseIDFile, 0, 2},
		"after the first start": {bootstrapFile, 1, 2},
		"at the first start":    {bootstrapFile, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			dir, temporary := t.TempDir(), t.TempDir()
			t.Setenv("TMPDIR", temporary)
			file, obstacle := filepath.Join(dir, "envoy"), filepath.Join(dir, c.file)
			if err := os.WriteFile(file, []byte(reportingEnvoy), 0o755); err != nil {
				t.Fatal(err)
			}
			var out output
			s := New(Config{
				Path: file, Dir: dir, Output: &out, Logger: slog.New(slog.DiscardHandler),
				Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
			})
			var err error
			if s.program, err = openProgram(file); err != nil {
				t.Fatal(err)
			}
			defer s.use(nil, nil)
			defer s.stopAll()
			for epoch := range 3 {
				switch epoch {
				case c.from: // a directory cannot be written like a file
					err = errors.Join(os.RemoveAll(obstacle), os.Mkdir(obstacle, 0o700))
				case c.upTo + 1:
					err = os.Remove(obstacle)
				}
				if err := errors.Join(err, s.start(s.current)); err != nil {
					t.Fatal(err)
				}
				if id := out.process(t, " has base id ", epoch+1); id != 7 {
					t.Errorf("epoch %d has base id %d", epoch, id)
				}
				s.parent.stop()
			}
			s.stopAll()
			if left, err := os.ReadDir(temporary); err != nil || len(left) > 0 {
				t.Errorf("left behind: %v, %v", left, err)
			}
		})
	}
}

// hang makes opening a file block until the test ends, by replacing it with a named pipe.
func hang(t *testing.T, file string) {
	t.Helper()
	if err := errors.Join(os.Remove(file), syscall.Mkfifo(file, 0o600)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		end, err := os.OpenFile(file, os.O_RDWR, 0)
		if err := errors.Join(err, os.Remove(file), end.Close()); err != nil {
			t.Error(err)
		}
	})
}

func TestStart_WhileTheDiskHangs(t *testing.T) {
	testmode.SkipIfShort(t)
	testmode.NeedLinux(t, "/dev/shm")
	// The supervisor writes the bootstrap before a start, and reads the base id after an exit.
	for name, hung := range map[string][]string{"writes": {bootstrapFile}, "reads too": {bootstrapFile, baseIDFile}} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "envoy")
			if err := os.WriteFile(file, []byte(reportingEnvoy), 0o755); err != nil {
				t.Fatal(err)
			}
			var out output
			s := New(Config{
				Path: file, Dir: dir, Output: &out, Logger: slog.New(slog.DiscardHandler),
				Bootstrap: func(time.Time) ([]byte, error) { return []byte("{}"), nil },
			})
			var err error
			if s.program, err = openProgram(file); err != nil {
				t.Fatal(err)
			}
			defer s.use(nil, nil)
			if err := s.start(nil); err != nil {
				t.Fatal(err)
			}
			defer s.stopAll()
			out.process(t, " has base id ", 1)

			t.Cleanup(func() { _ = s.files.Within(disk.AtStart, func() error { return nil }) }) // waits for the late write
			for _, name := range hung {
				hang(t, filepath.Join(dir, name))
			}
			for n := 2; n <= 3; n++ {
				s.stopAll()
				if err := s.start(nil); err != nil {
					t.Fatal(err)
				}
				out.process(t, " has base id ", n)
				if got := filepath.Dir(s.current.dir); got != "/dev/shm" {
					t.Errorf("start %d has its files in %s, want /dev/shm", n, got)
				}
			}
		})
	}
}

func TestStart_MovesAnAdminSocketThatCannotBeCreated(t *testing.T) {
	for name, temporary := range map[string]string{"to TMPDIR": os.TempDir(), "without TMPDIR": os.DevNull} {
		t.Run(name, func(t *testing.T) {
			if temporary == os.DevNull {
				testmode.NeedLinux(t, "/dev/shm")
			}
			dir := t.TempDir()
			usual, err := os.MkdirTemp("", "") // the path of dir may be too long for a socket
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = os.RemoveAll(usual) })
			t.Setenv("TMPDIR", temporary)
			file, configured := filepath.Join(dir, "envoy"), filepath.Join(usual, "admin.sock")
			if err := os.WriteFile(file, []byte(reportingEnvoy), 0o755); err != nil {
				t.Fatal(err)
			}
			var socket string
			s := New(Config{
				Path: file, Dir: dir, Output: &output{}, Logger: slog.New(slog.DiscardHandler),
				Bootstrap:   func(time.Time) ([]byte, error) { return []byte("{}"), nil },
				AdminSocket: configured, SetAdminSocket: func(path string) { socket = path },
			})
			if s.program, err = openProgram(file); err != nil {
				t.Fatal(err)
			}
			defer s.use(nil, nil)
			defer s.stopAll()
			if err := errors.Join(os.Remove(usual), s.start(nil)); err != nil {
				t.Fatal(err)
			}
			ln, err := net.Listen("unix", socket)
			if err != nil {
				t.Fatalf("Envoy cannot create its socket: %v", err)
			}
			envoy := &httptest.Server{Listener: ln, Config: &http.Server{Handler: http.NotFoundHandler()}}
			envoy.Start()
			defer envoy.Close()
			if _, _, err := s.admin.call(t.Context(), http.MethodGet, "/"); err != nil {
				t.Errorf("the supervisor does not use the new socket: %v", err)
			}
			s.stopAll()
			if _, err := os.Stat(filepath.Dir(socket)); err == nil {
				t.Errorf("%s is left behind", socket)
			}
			if err := errors.Join(os.Mkdir(usual, 0o700), s.start(nil)); err != nil || socket != configured {
				t.Errorf("after the repair the socket is %s: %v", socket, err)
			}
		})
	}
}
