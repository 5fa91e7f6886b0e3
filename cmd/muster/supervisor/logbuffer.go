package supervisor

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/wire"
)

// The operator's arguments can name files that Envoy writes itself, such as --log-path. While one stalls, Envoy
// writes none of its logs, and keeps them all in memory.
const (
	// bufferedGauge is the size of those logs in bytes.
	bufferedGauge = "filesystem.write_total_buffered"
	// maxBuffered is far above the 64 KiB that Envoy collects for a destination that keeps up.
	maxBuffered = 8 << 20

	logBufferCause = "Envoy's buffer of unwritten logs (" + bufferedGauge + ") grows; check the files that its own arguments name"
)

// checkLogBuffer reads Envoy's gauges, one "name: value" each, and reports whether the buffer is large.
func (s *Supervisor) checkLogBuffer(gauges []string) bool {
	large := slices.ContainsFunc(gauges, func(gauge string) bool {
		value, found := strings.CutPrefix(gauge, bufferedGauge+": ")
		bytes, err := strconv.ParseUint(value, 10, 64)
		return found && err == nil && bytes >= maxBuffered
	})
	if large {
		s.logBuffer.CompareAndSwap(nil, new(time.Now()))
	} else {
		s.logBuffer.Store(nil)
	}
	return large
}

// FailingLogBuffer describes Envoy's buffer of unwritten logs while it is large; otherwise it is empty. With limits,
// the buffer is measured only when Envoy is near one.
func (s *Supervisor) FailingLogBuffer() []*musterv1.FailingDependency {
	since := s.logBuffer.Load()
	if since == nil {
		return nil
	}
	return []*musterv1.FailingDependency{{Kind: wire.FailingLog, Address: wire.EnvoyLogBuffer, Cause: logBufferCause, Since: timestamppb.New(*since)}}
}
