//go:build !linux

package deadpeer

import (
	"errors"
	"syscall"
	"time"
)

func limitUnacknowledged(syscall.Conn, time.Duration) error { return errors.ErrUnsupported }
