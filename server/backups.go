package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/musterhq/muster/dataplane"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/raftstore/atrest"
	"github.com/musterhq/muster/raftstore/state"
	"github.com/musterhq/muster/server/internal/backup"
)

// Backups configures scheduled backups. Without Dir and Bucket there are none.
type Backups struct {
	// Dir or Bucket holds the backups. Servers may share one.
	Dir    string
	Bucket dataplane.ObjectStore
	// Keys encrypt them, and are required. A public key is enough.
	Keys *atrest.Keys
	// Interval is the time between backups. Default 1h, at least 10s.
	Interval time.Duration
	// Keep is the number of backups that are kept. Default 168.
	Keep int
}

func (b Backups) enabled() bool { return b.Dir != "" || b.Bucket != nil }

// recipient returns the public key, "" without one.
func (b Backups) recipient() string {
	if b.Keys == nil {
		return ""
	}
	return b.Keys.Public()
}

func (b Backups) validate() error {
	switch {
	case !b.enabled():
	case b.Dir != "" && b.Bucket != nil:
		return errors.New("backups have both a directory and a bucket")
	case b.Keys == nil:
		return errors.New("backups contain every secret and need a key: set backup_recipient to the public key that age-keygen prints")
	case b.Interval != 0 && b.Interval < 10*time.Second:
		return errors.New("backup_interval must be at least 10s")
	case b.Keep < 0:
		return errors.New("backup_keep must be at least 1")
	}
	return nil
}

// scheduleBackups returns nil if the server takes none.
func (s *Server) scheduleBackups() *backup.Schedule {
	b := s.cfg.Backups
	if !b.enabled() {
		return nil
	}
	var store backup.Store = backup.Dir(b.Dir)
	if b.Bucket != nil {
		store = b.Bucket
	}
	schedule := backup.New(backup.Config{
		Store: store, Keys: b.Keys, Interval: cmp.Or(b.Interval, time.Hour), Keep: cmp.Or(b.Keep, 168),
		Series: func() string { return backupSeries(s.store.State(), b.Keys.Public()) }, Leads: s.leads, Logger: s.cfg.Logger,
		Save: func(ctx context.Context, w io.Writer) error {
			if err := s.store.Diverged(); err != nil {
				return err
			}
			_, err := s.store.SaveSnapshot(ctx, w)
			return err
		},
	})
	s.metrics.MustRegister(schedule)
	return schedule
}

// takeBackups starts when the server has caught up, because the series depends on its state.
func (s *Server) takeBackups(ctx context.Context) error {
	if s.pub.WaitReady(ctx) {
		s.backups.Run(ctx)
	}
	return nil
}

// backupSeries identifies the backups that can replace each other. The oldest group differs in a rebuilt cluster,
// and the epoch in a restored one, which may run beside the original. Nobody may have the key of a new recipient.
func backupSeries(st *state.State, recipient string) string {
	var oldest *musterv1.Group
	for g := range st.Groups() {
		if oldest == nil || g.Meta().GetCreatedAt().AsTime().Before(oldest.GetCreatedAt().AsTime()) {
			oldest = g.Meta()
		}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d %d %s", oldest.GetId(), oldest.GetCreatedAt().AsTime().UnixNano(), st.Epoch(), recipient))
	return fmt.Sprintf("%x", sum[:4])
}
