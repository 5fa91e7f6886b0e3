package session

import (
	"slices"
	"time"

	"github.com/musterhq/muster/wire"
)

// catchUp keeps the requests of a client that has a newer version than this server. The
// client must not go back, so it is sent nothing before this server has that version.
type catchUp struct {
	requests []Request
	to       wire.Version
	deadline time.Time
}

// maxWaiting bounds the requests that are kept.
const maxWaiting = 256

func (c *catchUp) waiting() bool { return len(c.requests) > 0 }

// add keeps a copy of a request.
func (c *catchUp) add(r *Request) error {
	if len(c.requests) >= maxWaiting {
		return overLimit(LimitWaiting, "too many requests while this server catches up")
	}
	parse := ParseSotW
	if r.delta {
		parse = ParseDelta
	}
	own, err := parse(slices.Clone(r.raw))
	c.requests = append(c.requests, own)
	return err
}

// retry applies the requests if this server has caught up.
func (c *catchUp) retry(now time.Time, s *Session) error {
	if !c.waiting() || s.published.Version().Less(c.to) {
		return nil
	}
	requests := c.requests
	c.requests = nil
	for i := range requests {
		if err := s.apply(now, &requests[i]); err != nil {
			return err
		}
	}
	return nil
}

// clientAhead returns the newest version that a first request shows, if that is newer than
// anything this server has.
func (s *Session) clientAhead(r *Request) (newest wire.Version, ahead bool) {
	if t := s.find(string(r.typeURL)); t != nil {
		return newest, false // its versions are of this stream
	}
	newest = r.newest
	if newest.Less(s.client.Version) {
		newest = s.client.Version
	}
	if v, _, ok := wire.ParseVersion(r.version); ok && newest.Less(v) {
		newest = v
	}
	if newest.Epoch == 0 {
		return newest, false // a relay's upstream without revisions: these do not order
	}
	return newest, s.published.Version().Less(newest)
}
