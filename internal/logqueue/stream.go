package logqueue

import (
	"bytes"
	"io"
	"os"
	"sync"
)

// atomicWrite is PIPE_BUF on Linux. A write of at most this size to a pipe is neither mixed with those of other
// processes, nor cut by the end of this one.
const atomicWrite = 4096

// stream is a destination such as standard output. Its queue calls it from one goroutine at a time.
type stream struct {
	to    io.Writer
	locks *fileLocks

	lock *sync.Mutex // nil before the first write
	rest []byte      // of a line that a failed write has cut
}

func (s *stream) write(_ string, lines []byte) (accepted int, _ error) {
	if s.lock == nil {
		s.lock = s.locks.lockOf(s.to) // not earlier, because it asks a disk that may hang
	}
	if len(s.rest) > 0 {
		n, err := s.writeLocked(s.rest)
		s.rest = s.rest[n:]
		if err != nil {
			return 0, err
		}
	}
	for accepted < len(lines) {
		part := firstLines(lines[accepted:], atomicWrite)
		n, err := s.writeLocked(part)
		accepted += n
		if err == nil {
			continue
		}
		if n > 0 && part[n-1] != '\n' {
			s.rest = bytes.Clone(firstLines(part[n:], 0))
		}
		return accepted + len(s.rest), err
	}
	return accepted, nil
}

func (s *stream) writeLocked(text []byte) (int, error) {
	s.lock.Lock()
	defer s.lock.Unlock()
	n, err := s.to.Write(text)
	if err == nil && n < len(text) {
		err = io.ErrShortWrite
	}
	return n, err
}

// firstLines returns as many lines from the start of text as fit into a size, and at least one.
func firstLines(text []byte, size int) []byte {
	if len(text) <= size {
		return text
	}
	if end := bytes.LastIndexByte(text[:size], '\n'); end >= 0 {
		return text[:end+1]
	}
	if end := bytes.IndexByte(text, '\n'); end >= 0 {
		return text[:end+1]
	}
	return text
}

// fileLocks keeps long lines apart if several streams lead to one file or pipe, as after 2>&1.
type fileLocks struct {
	mu    sync.Mutex
	files []*lockedFile
}

type lockedFile struct {
	info os.FileInfo
	lock sync.Mutex
}

// lockOf returns the lock that all writers to the same file share.
func (l *fileLocks) lockOf(w io.Writer) *sync.Mutex {
	file, ok := w.(*os.File)
	if !ok {
		return new(sync.Mutex)
	}
	info, err := file.Stat()
	if err != nil {
		return new(sync.Mutex)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, f := range l.files {
		if os.SameFile(f.info, info) {
			return &f.lock
		}
	}
	f := &lockedFile{info: info}
	l.files = append(l.files, f)
	return &f.lock
}
