package cli

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"

	"github.com/musterhq/muster/internal/failover"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// snapshotStream receives a snapshot from a server. Its size is unknown, so only each message has a
// time limit.
type snapshotStream struct {
	next  func() (*musterv1.SaveSnapshotResponse, error)
	first *musterv1.SaveSnapshotResponse
	// sum is the SHA-256 of what copyTo has written.
	sum hash.Hash
}

// saveFrom calls read with a snapshot from a server, and again with the next server if one does not
// begin in time or breaks off.
func (c *client) saveFrom(ctx context.Context, read func(*snapshotStream) error) error {
	began, wait := time.Now(), failover.ResponseTimeout
	return c.Servers.Retry(ctx, func() error {
		limit := c.App.RequestTimeout - time.Since(began)
		if len(c.Servers.Servers()) > 1 {
			limit = min(limit, wait)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := c.beginSnapshot(ctx, cancel, limit)
		if errors.Is(err, failover.ErrSilent) {
			if time.Since(began) >= c.App.RequestTimeout {
				return c.Servers.Timeout(c.App.RequestTimeout)
			}
			wait *= 2
		}
		if err != nil {
			return err
		}
		began = time.Now()
		return read(stream)
	})
}

// beginSnapshot returns a stream after its first message, and failover.ErrSilent if that takes longer than
// limit. cancel must end ctx.
func (c *client) beginSnapshot(ctx context.Context, cancel context.CancelFunc, limit time.Duration) (*snapshotStream, error) {
	// within calls receive, which ends with ctx, and ends it when it takes too long.
	within := func(limit time.Duration, receive func() error) error {
		timer := time.AfterFunc(limit, cancel)
		err := receive()
		if !timer.Stop() {
			return failover.ErrSilent
		}
		return err
	}
	s := &snapshotStream{sum: sha256.New()}
	err := within(limit, func() error {
		stream, err := c.Cluster.SaveSnapshot(ctx, &musterv1.SaveSnapshotRequest{Stale: c.stale})
		if err != nil {
			return err
		}
		s.next = func() (resp *musterv1.SaveSnapshotResponse, err error) {
			err = within(c.App.RequestTimeout, func() error {
				resp, err = stream.Recv()
				return err
			})
			return resp, err
		}
		s.first, err = stream.Recv()
		return err
	})
	return s, err
}

// copyTo writes the snapshot to w.
func (s *snapshotStream) copyTo(w io.Writer) (*musterv1.SnapshotInfo, error) {
	var bytes uint64
	var info *musterv1.SnapshotInfo
	for resp := s.first; ; {
		n, err := io.MultiWriter(w, s.sum).Write(resp.GetChunk())
		if err != nil {
			return nil, fmt.Errorf("save snapshot: %w", err)
		}
		bytes += uint64(n)
		info = resp.GetInfo()
		if resp, err = s.next(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, err
		}
	}
	if info == nil || info.GetBytes() != bytes {
		return nil, fmt.Errorf("the snapshot was truncated after %d bytes", bytes)
	}
	return info, nil
}

// countingWriter counts the bytes written to w.
type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}
