package gateway

import (
	"errors"
	"io"
)

const (
	// idleBuffer is the size of the buffer with which a tunnel waits for data.
	idleBuffer = 2 << 10
	// busyRead is the shortest read after which more is expected. TLS returns 16 KiB at most.
	busyRead = 8 << 10
)

// copyTunnel copies one direction of a WebSocket or a stream until it ends, and calls progress after each read. Most
// tunnels are idle, so it has a buffer of the pool only while data keeps coming.
func copyTunnel(to io.Writer, from io.Reader, buffers *buffers, progress func()) error {
	pass := func(buf []byte) (int, error) {
		n, err := from.Read(buf)
		if n > 0 {
			progress()
			if _, err := to.Write(buf[:n]); err != nil {
				return 0, err
			}
		}
		return n, err
	}
	for small := make([]byte, idleBuffer); ; {
		n, err := pass(small)
		if n == len(small) {
			large := buffers.get()
			for n = busyRead; n >= busyRead && err == nil; {
				n, err = pass(*large)
			}
			buffers.put(large)
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}
