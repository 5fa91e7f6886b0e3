package xds

import (
	"context"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Rebalancing says when data planes are asked to connect elsewhere, because this process
// receives no changes.
type Rebalancing struct {
	// CutOff reports whether this process receives no changes.
	CutOff func() bool
	// After is how long that must last before data planes are asked. It doubles each time, up to 32 times
	// its value.
	After time.Duration
	// Times bounds how often they are asked while it lasts. They do not know which address is
	// better, so those that come back are served.
	Times int
	// Why is the reason that they are given.
	Why string
	// Asked is called each time, before they are asked.
	Asked func()
}

// Rebalance asks data planes to connect elsewhere, as r says, until ctx ends.
func (s *Server) Rebalance(ctx context.Context, r Rebalancing) {
	const interval = 250 * time.Millisecond
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	var since time.Time // when it was cut off, or data planes were last asked; zero while it is connected
	asked, wait := 0, r.After
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		switch now := time.Now(); {
		case !r.CutOff():
			since, asked, wait = time.Time{}, 0, r.After
		case since.IsZero():
			since = now
		case asked < r.Times && now.Sub(since) >= wait:
			asked, wait, since = asked+1, min(2*wait, 32*r.After), now
			r.Asked()
			spread, cancel := context.WithTimeout(ctx, 2*GoAwayTime(len(s.open())))
			_ = s.drain(spread, r.Why) // at the end of the time the others are asked at once
			cancel()
		}
	}
}

// GoAwayTime returns over how long to spread the disconnection of data planes, so that
// thousands do not arrive at the next server at once.
func GoAwayTime(dataPlanes int) time.Duration {
	return 20*time.Millisecond + goAwayEach*time.Duration(dataPlanes)
}

const goAwayEach = 4 * time.Millisecond

// MoveTime is GoAwayTime for the data planes that are connected now.
func (s *Server) MoveTime() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return GoAwayTime(len(s.conns))
}

// drain asks every data plane to connect elsewhere, spread over half of the time that ctx has
// left. When ctx ends first, it asks the others at once and returns the error of ctx.
func (s *Server) drain(ctx context.Context, why string) error {
	streams := s.open()
	var spread time.Duration
	if deadline, ok := ctx.Deadline(); ok {
		spread = time.Until(deadline) / 2
	}
	rand.Shuffle(len(streams), func(i, j int) { streams[i], streams[j] = streams[j], streams[i] })
	goAway := status.Error(codes.Unavailable, why)
	pause := time.NewTimer(0)
	defer pause.Stop()
	var err error
	for _, st := range streams {
		if err == nil && spread > 0 {
			pause.Reset(spread / time.Duration(len(streams)))
			select {
			case <-pause.C:
			case <-s.idle:
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		s.sendAway(st, goAway)
	}
	return err
}

// comeBackTime is longer than a data plane waits before it opens its next stream.
const comeBackTime = 30 * time.Second

// sendAway ends a stream so that its data plane connects elsewhere.
func (s *Server) sendAway(st *stream, why error) {
	if c := s.socket(st); c != nil {
		c.sentAway.Store(new(time.Now()))
	}
	st.end(why)
}

// closeIfSentAway closes the connection of a new stream if its data plane was just sent away on it. Envoy,
// agents and relays reuse their connection to an address, and a load balancer chooses another server only for
// a new one.
func (s *Server) closeIfSentAway(st *stream) error {
	c := s.socket(st)
	if c == nil {
		return nil
	}
	if at := c.sentAway.Load(); at == nil || time.Since(*at) > comeBackTime {
		return nil
	}
	c.moved.Store(true)
	_ = c.Close()
	return status.Error(codes.Unavailable, "connect again with a new connection")
}

// socket returns a stream's connection; nil unless it is one of sockets.
func (s *Server) socket(st *stream) *limitedConn {
	c, _ := s.sockets.Load(st.conn)
	conn, _ := c.(*limitedConn)
	return conn
}

// DisconnectGroup ends the streams of a group's data planes, which then connect again: the name
// by which they ask for the group may be another group's now. Relays, which ask by id, stay.
func (s *Server) DisconnectGroup(group, why string) { s.disconnect(group, why, false) }

// DisconnectRelays is DisconnectGroup for the streams of relays and agents.
func (s *Server) DisconnectRelays(group, why string) { s.disconnect(group, why, true) }

func (s *Server) disconnect(group, why string, relays bool) {
	var streams []*stream
	s.mu.Lock()
	for key, n := range s.nodes {
		if key.group == group && key.relay == relays {
			streams = append(streams, n.stream)
		}
	}
	s.mu.Unlock()
	goAway := status.Error(codes.Unavailable, why)
	for _, st := range streams {
		st.end(goAway)
	}
}
