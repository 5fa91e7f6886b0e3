package pace

import "time"

const (
	// LeastRate is the traffic that extends a timeout, in bytes a second. Several connections that share
	// 256 kbit/s have it; pings and small changes are less.
	LeastRate = 4 << 10
	// MostExtension ends a silent stream on a connection that others keep busy.
	MostExtension = time.Hour
)

// Deadline returns when a wait ends, given when its connection last had LeastRate.
func Deadline(began time.Time, timeout time.Duration, busy time.Time) time.Time {
	if busy.After(began) {
		began = began.Add(min(busy.Sub(began), MostExtension))
	}
	return began.Add(timeout)
}

// Cap limits busy, as given to Deadline, to the time that a backlog of bytes takes at LeastRate. Traffic after
// that is not what the wait is for.
func Cap(began, busy time.Time, backlog int) time.Time {
	if end := began.Add(time.Duration(backlog) * (time.Second / LeastRate)); end.Before(busy) {
		return end
	}
	return busy
}
