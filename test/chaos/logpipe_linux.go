package main

import (
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// logPipe takes a program's stdout and stderr, as journald or a container runtime does. Its reader appends to
// the program's log file. It is not safe for concurrent use.
type logPipe struct {
	reader, writer *os.File
	log            *os.File
	copying        sync.WaitGroup
}

// newLogPipe returns a pipe whose reader keeps up. The caller must close it.
func newLogPipe(path string) (*logPipe, error) {
	log, err := openLog(path)
	if err != nil {
		return nil, err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	p := &logPipe{reader: reader, writer: writer, log: log}
	p.copying.Go(p.copy)
	return p, nil
}

// copy returns when the reader is closed, its deadline has passed or no writer is left.
func (p *logPipe) copy() { _, _ = io.Copy(p.log, p.reader) }

// stallReader stops reading and keeps the pipe open, so that writes block once it is full.
func (p *logPipe) stallReader() {
	_ = p.reader.SetReadDeadline(time.Now()) // a closed reader has stopped already
	p.copying.Wait()
}

// closeReader makes every write raise SIGPIPE.
func (p *logPipe) closeReader() {
	_ = p.reader.Close() // it may be closed already
	p.copying.Wait()
}

// refusesWrites returns nil if the pipe is full or has no reader.
func (p *logPipe) refusesWrites() error {
	// Fd would change the blocking mode, which the program shares.
	conn, err := p.writer.SyscallConn()
	if err != nil {
		return err
	}
	polled := []unix.PollFd{{Events: unix.POLLOUT}}
	var pollErr error
	err = conn.Control(func(fd uintptr) {
		polled[0].Fd = int32(fd)
		_, pollErr = unix.Poll(polled, 0)
	})
	if polled[0].Revents == unix.POLLOUT {
		return errors.New("the pipe has a reader and room")
	}
	return errors.Join(err, pollErr)
}

// close moves what the pipe still holds to the log file. It may be called again.
func (p *logPipe) close() {
	p.stallReader()
	_ = p.writer.Close()
	// After a violation the program may still run and hold the pipe open.
	_ = p.reader.SetReadDeadline(time.Now().Add(time.Second))
	p.copy()
	p.closeReader()
	_ = p.log.Close()
}
