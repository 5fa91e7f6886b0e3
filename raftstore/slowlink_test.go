package raftstore

import (
	"crypto/rand"
	"encoding/base64"
	"net"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testwait"
)

// thinConn carries so many bytes a second, in one direction.
type thinConn struct {
	net.Conn
	rate int
}

func (c thinConn) Write(b []byte) (sent int, err error) {
	for len(b) > 0 {
		part := b[:min(len(b), c.rate/50)]
		time.Sleep(time.Second * time.Duration(len(part)) / time.Duration(c.rate))
		n, err := c.Conn.Write(part)
		sent += n
		if err != nil {
			return sent, err
		}
		b = b[n:]
	}
	return sent, nil
}

func TestSlowLink_FollowerCatchesUp(t *testing.T) {
	parallel(t)
	// Some messages take several times as long as raft allows for one.
	const rate, timeout = 1 << 20, 300 * time.Millisecond
	c := newCluster(t, 3, func(i int, cfg *Config) {
		cfg.rpcTimeout = timeout
		dial := cfg.dial
		cfg.dial = func(addr string, timeout time.Duration) (net.Conn, error) {
			conn, err := dial(addr, timeout)
			if err != nil {
				return nil, err
			}
			return thinConn{conn, rate}, nil
		}
	})
	leader := c.leader()
	// On a busy machine heartbeats miss that timeout, too, which causes elections.
	mustApply(t, leader.Store, repeatable(groupG()))
	behind := c.followers()[0]
	behind.stop()
	random := func(size int) string {
		b := make([]byte, size*3/4)
		_, _ = rand.Read(b)
		return base64.StdEncoding.EncodeToString(b)
	}
	for _, size := range []int{300 << 10, 300 << 10, 300 << 10, 300 << 10, 300 << 10, 1 << 20} {
		mustApply(t, leader.Store, repeatable(putService("g", "a", random(size))))
	}
	c.restart(behind)
	testwait.Until(t, "the follower to catch up", func() bool { return behind.State().Index() >= leader.State().Index() })
}

func TestFirstBytes_OneMegabyteOrOneEntry(t *testing.T) {
	log := func(sizes ...int) (l []*raft.Log) {
		for _, n := range sizes {
			l = append(l, &raft.Log{Data: make([]byte, n)})
		}
		return l
	}
	for _, c := range []struct {
		entries []*raft.Log
		want    int
	}{
		{nil, 0},
		{log(100, 100, 100), 3},
		{log(1<<20, 1), 1},
		{log(1, 1<<20), 1},
		{log(16<<20, 16<<20), 1},
		{log(512<<10, 512<<10, 1), 2},
	} {
		if got := len(firstBytes(c.entries)); got != c.want {
			t.Errorf("%d entries, want %d", got, c.want)
		}
	}
}
