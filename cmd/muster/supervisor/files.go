package supervisor

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/sockets"
	"github.com/musterhq/muster/internal/disk"
)

// The files of a process.
const (
	bootstrapFile = "envoy.yaml"
	baseIDFile    = "envoy-base-id" // written by Envoy
)

// prepare chooses the admin socket of a process and writes its bootstrap. It does not wait for a disk that hangs.
func (s *Supervisor) prepare(p *process) error {
	if err := s.placeSocket(p); err != nil {
		return err
	}
	text, err := s.cfg.Bootstrap(p.began)
	if err != nil {
		return err
	}
	return s.place(p, text)
}

// placeSocket chooses the admin socket of a process. Envoy exits if it cannot create it.
func (s *Supervisor) placeSocket(p *process) error {
	p.socket = s.cfg.AdminSocket
	if s.cfg.SetAdminSocket == nil {
		return nil
	}
	if cause := s.files.Do(func() error { return sockets.Probe(filepath.Dir(s.cfg.AdminSocket)) }); cause != nil {
		if err := p.useTemporary(cause, sockets.Probe); err != nil {
			return err
		}
		p.socket = filepath.Join(p.temporary, filepath.Base(p.socket))
		s.cfg.Logger.Warn("cannot create Envoy's admin socket; using a temporary one", "socket", p.socket, "error", cause)
	}
	s.cfg.SetAdminSocket(p.socket)
	return nil
}

// place writes the files of a process to Dir or, if that fails, to a temporary directory of its own.
func (s *Supervisor) place(p *process, bootstrap []byte) error {
	write := func(dir string) error { return writeFiles(dir, bootstrap, p.epoch) }
	cause := s.files.Do(func() error { return write(s.cfg.Dir) })
	if cause == nil {
		p.dir, p.disk = s.cfg.Dir, s.disk
		return nil
	}
	if err := p.useTemporary(cause, write); err != nil {
		return err
	}
	p.dir, p.disk = p.temporary, disk.New(p.temporary)
	s.cfg.Logger.Warn("cannot write Envoy's bootstrap to the data directory; using a temporary one", "dir", p.dir, "error", cause)
	return nil
}

func writeFiles(dir string, bootstrap []byte, epoch int) error {
	err := os.WriteFile(filepath.Join(dir, bootstrapFile), bootstrap, 0o600)
	if err == nil && epoch == 0 {
		// Envoy does not notice when a full disk loses the id, so this checks that there is room for it.
		err = os.WriteFile(filepath.Join(dir, baseIDFile), []byte("\n"), 0o600)
	}
	return err
}

// useTemporary calls use with the temporary directory of a process, which it creates if necessary. cause is why
// the usual directory cannot be used, and is part of the error.
func (p *process) useTemporary(cause error, use func(dir string) error) (err error) {
	switch {
	case p.temporary != "":
		err = use(p.temporary)
	case errors.Is(cause, disk.ErrHung):
		p.temporary, err = sockets.MemoryDir("muster-envoy-", use)
	default:
		p.temporary, err = sockets.TempDir("muster-envoy-", use)
	}
	if err != nil {
		return errors.Join(cause, err)
	}
	return nil
}

func (p *process) removeTemporary() {
	if p.temporary != "" {
		_ = os.RemoveAll(p.temporary)
	}
}

// readBaseID returns the id that the process shares with its successors.
func (p *process) readBaseID() (string, error) {
	if p.epoch > 0 {
		return p.baseID, nil
	}
	text, err := disk.Read(p.disk.Files(), disk.Patience, func() ([]byte, error) { return os.ReadFile(filepath.Join(p.dir, baseIDFile)) })
	return strings.TrimSpace(string(text)), err
}
