package relay

import (
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/musterhq/muster/internal/atomicfile"
	"github.com/musterhq/muster/join"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// revokedFile keeps the revocations for a start without an upstream.
const revokedFile = "revoked.json"

// restoreRevoked reads the revocations on disk. A relay serves without them, as a new one does.
func (c *control) restoreRevoked() {
	kept := &musterv1.Revocations{}
	data, err := os.ReadFile(filepath.Join(c.cfg.DataDir, revokedFile))
	if err == nil {
		err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, kept)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Error("cannot read the revocations on disk; revoked certificates are accepted here until an upstream responds", "error", err)
	}
	c.revoked.Store(c.revoked.Load().With(kept.GetRevocations()...))
}

// revoke adds the upstream's revocations.
func (c *control) revoke(more []*musterv1.Revocation) {
	list := c.revoked.Load().With(more...).Trimmed(func(group string) bool {
		_, at := c.groups.created(group)
		return !at.IsZero()
	})
	if c.revoked.Swap(list) == list {
		return
	}
	c.saveRevoked()
}

// saveRevoked writes the revocations to disk.
func (c *control) saveRevoked() {
	err := saveFile(c.revokedFile, func() error {
		data, err := protojson.Marshal(&musterv1.Revocations{Revocations: c.revoked.Load().All()})
		if err != nil {
			return err
		}
		if err := os.MkdirAll(c.cfg.DataDir, 0o700); err != nil { // the disk may have been full at the start
			return err
		}
		return atomicfile.Write(filepath.Join(c.cfg.DataDir, revokedFile), data, 0o600)
	})
	if err != nil {
		c.log.Error("cannot write the revocations to disk", "error", err)
	}
}

// checkRevoked returns an error for a certificate that the servers would refuse.
func (c *control) checkRevoked(cert *x509.Certificate) error {
	return join.CheckRevoked(cert, c.revoked.Load(), c.groups.created)
}

// created returns the id of a group, and when it was created; zero values if that is not known.
func (s *subscriptions) created(idOrName string) (id string, at time.Time) {
	id, _, _ = s.find(idOrName, false)
	s.mu.Lock()
	defer s.mu.Unlock()
	if sub := s.groups[id]; sub != nil {
		at = sub.newest
	}
	return id, at
}
