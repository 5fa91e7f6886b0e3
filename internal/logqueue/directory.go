package logqueue

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"syscall"
)

// maxWrites bounds the concurrent operations on a disk, and so the threads that it can block.
const maxWrites = 16

// directory is a destination with a file for each name. It opens a regular file for each batch, so that rotation
// needs no signal, and names that are no longer used cost nothing.
type directory struct {
	openFile func(name string, flag int, perm os.FileMode) (*os.File, error)
	writes   chan struct{} // has an element for each running operation
	// pipes has a *stream for each named pipe, whose reader would take a close for the end of the log.
	// Only the machine's operator can create them.
	pipes sync.Map
}

func (d *directory) write(name string, lines []byte) (int, error) {
	if pipe, ok := d.pipes.Load(name); ok {
		return d.writePipe(name, pipe.(*stream), lines)
	}
	d.writes <- struct{}{}
	// Without O_NONBLOCK, a named pipe would wait for a reader.
	file, err := d.openFile(name, os.O_APPEND|os.O_CREATE|os.O_WRONLY|syscall.O_NONBLOCK, 0o644)
	if err == nil && isPipe(file) {
		<-d.writes // a stalled pipe blocks no thread, and says nothing about the other files
		pipe := &stream{to: file, lock: new(sync.Mutex)}
		d.pipes.Store(name, pipe)
		return d.writePipe(name, pipe, lines)
	}
	defer func() { <-d.writes }()
	if err != nil {
		return 0, err
	}
	return appendAndClose(file, lines)
}

func isPipe(file *os.File) bool {
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeNamedPipe != 0
}

func appendAndClose(file *os.File, lines []byte) (int, error) {
	n, err := file.Write(lines)
	if err != nil {
		n = removeCutLine(file, lines[:n])
		return n, errors.Join(err, file.Close())
	}
	if err := file.Close(); err != nil {
		return 0, err // a network file system reports a failed write only now
	}
	return n, nil
}

// writePipe closes the pipe after a failure, because its next reader may have created it anew.
func (d *directory) writePipe(name string, pipe *stream, lines []byte) (int, error) {
	n, err := pipe.write("", lines)
	if err != nil {
		d.pipes.Delete(name)
		_ = pipe.to.(*os.File).Close() // err says what has failed
	}
	return n, err
}

// removeCutLine truncates a file to the last whole line of what was just appended to it, as when the disk has
// become full. It returns how many of those bytes remain.
func removeCutLine(file *os.File, appended []byte) int {
	whole := bytes.LastIndexByte(appended, '\n') + 1
	if whole == len(appended) {
		return whole
	}
	if info, err := file.Stat(); err == nil {
		_ = file.Truncate(info.Size() - int64(len(appended)-whole)) // otherwise the line stays cut
	}
	return whole
}
