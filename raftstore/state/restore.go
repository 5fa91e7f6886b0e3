package state

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Restore rebuilds a state from the records of Snapshot and checks all of it. The error is a
// *SnapshotError, or the sequence's own.
func Restore(records iter.Seq2[*musterv1.SnapshotRecord, error]) (*State, error) {
	return RestoreEncoded(func(yield func([]byte, error) bool) {
		for r, err := range records {
			var data []byte
			if err == nil {
				data, err = marshal.Marshal(r)
			}
			if !yield(data, err) || err != nil {
				return
			}
		}
	})
}

// RestoreEncoded rebuilds a state from the records of Encoded. It keeps no
// reference to the yielded slices.
func RestoreEncoded(records iter.Seq2[[]byte, error]) (*State, error) {
	b := &builder{state: New(), sum: newChecksum()}
	var refused *SnapshotError
	for data, err := range records {
		if err != nil {
			return nil, err
		}
		if refused != nil {
			if b.skip(data) {
				refused.Newer = true
				break
			}
		} else if err := b.add(data); err != nil {
			refused = &SnapshotError{Record: b.sum.records, Reason: err.Error(), Newer: errors.As(err, new(newerFormat))}
			if refused.Newer || !hasUnknownFields(data) {
				break
			}
			// A newer version or damage: the checksum decides.
			b.sum.add(data)
		}
	}
	if refused != nil {
		return nil, refused
	}
	if !b.done {
		return nil, &SnapshotError{Record: b.sum.records, Reason: "the trailer is missing: the snapshot is truncated"}
	}
	return b.state, nil
}

// hasUnknownFields reports whether a record decodes and holds fields that this version lacks.
func hasUnknownFields(data []byte) bool {
	var r musterv1.SnapshotRecord
	return proto.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, &r) == nil && proto.Size(&r) < len(data)
}

// skip adds a record to the checksum only. It reports whether the record is a trailer that matches.
func (b *builder) skip(data []byte) bool {
	var r musterv1.SnapshotRecord
	if proto.Unmarshal(data, &r) == nil && proto.Equal(&r, b.sum.trailer()) {
		return true
	}
	b.sum.add(data)
	return false
}

// builder builds a state from records.
type builder struct {
	state  *State
	sum    *checksum
	header bool
	writer release.Number // the release that introduced the format
	done   bool

	// group is the one whose resources and revisions are being read.
	group  *Group
	edit   viewTxn
	newest uint64 // the newest revision of a resource record of the group
	from   uint64 // the revision of the last revision record, 0 before the first
	gap    bool   // resource records have followed that record
	tail   bool   // only deleted groups, API keys and requests may follow
	// stable is the stable side of the group, once its rollout record was read.
	stable *viewTxn
}

func (b *builder) add(data []byte) error {
	if b.done {
		return errors.New("follows the trailer")
	}
	var r musterv1.SnapshotRecord
	if err := proto.Unmarshal(data, &r); err != nil {
		return fmt.Errorf("cannot be decoded: %w", err)
	}
	if !b.header && r.GetHeader() == nil {
		return errors.New("is not a header")
	}
	if t := r.GetTrailer(); t != nil {
		return b.trailer(t)
	}
	var err error
	switch {
	case r.GetHeader() != nil:
		err = b.readHeader(r.GetHeader())
	case r.GetGroup().GetControlPlaneKeyPrefix() != "":
		err = b.beginGroup(r.GetGroup())
	case r.GetGroup() != nil:
		err = b.tombstone(r.GetGroup())
	case r.GetForm() != nil:
		err = b.form(r.GetForm())
	case r.GetRollout() != nil:
		err = b.rollout(r.GetRollout())
	case b.stable != nil && (r.GetSecret() != nil || r.GetResource() != nil || r.GetRevision() != nil):
		err = b.stableRecord(&r)
	case r.GetSecret() != nil:
		err = b.secret(r.GetSecret())
	case r.GetResource() != nil:
		err = b.resource(r.GetResource())
	case r.GetRevision() != nil:
		err = b.revision(r.GetRevision())
	case r.GetApiKey() != nil:
		err = b.apiKey(r.GetApiKey())
	case r.GetAuthority() != nil || r.GetJoinToken() != nil || r.GetRevocations() != nil || r.GetReadmission() != nil:
		if err = b.endGroup(); err == nil {
			b.tail = true
			b.state.joining, err = b.state.joining.restored(&r)
		}
	case r.GetAcme() != nil:
		err = b.acmeRecord(r.GetAcme())
	case r.GetRequest() != nil:
		err = b.request(r.GetRequest())
	default:
		err = errors.New("is of an unknown kind")
	}
	if err != nil {
		return err
	}
	b.sum.add(data)
	return nil
}

func (b *builder) readHeader(h *musterv1.SnapshotHeader) error {
	switch {
	case b.header:
		return errors.New("is a second header")
	case h.GetFormat() == 0:
		return errors.New("has format 0")
	case h.GetFormat() > formatOf(release.Current):
		return newerFormat(h.GetFormat())
	case h.GetEpoch() == 0 || h.GetEpoch() > maxVersion:
		return fmt.Errorf("has epoch %d", h.GetEpoch())
	}
	b.header, b.writer = true, release.Number(h.GetFormat()+1)
	b.state.release = max(b.state.release, b.writer)
	b.state.epoch, b.state.index, b.state.term = h.GetEpoch(), h.GetIndex(), h.GetTerm()
	b.state.stale, b.state.clusterID = h.GetStale(), h.GetClusterId()
	for _, batch := range h.GetAudit() {
		b.state.audit = b.state.audit.with(batch, false)
	}
	return nil
}

// newerFormat is the number of a format that this version does not read.
type newerFormat uint32

func (f newerFormat) Error() string {
	return fmt.Sprintf("has format %d; this version reads up to %d", uint32(f), formatOf(release.Current))
}

func (b *builder) beginGroup(meta *musterv1.Group) error {
	if err := b.endGroup(); err != nil {
		return err
	}
	if b.tail {
		return errors.New("is a group after the last one")
	}
	DropAbove(b.writer, meta)
	if err := checkGroup(meta); err != nil {
		return fmt.Errorf("group %q: %w", meta.GetId(), err)
	}
	if err := b.state.checkFree(meta); err != nil {
		return err
	}
	if meta.GetRevision() > maxVersion {
		return fmt.Errorf("group %q is at revision %d", meta.GetId(), meta.GetRevision())
	}
	if meta.GetEpoch() != b.state.epoch {
		return fmt.Errorf("group %q is of epoch %d, the header of %d", meta.GetId(), meta.GetEpoch(), b.state.epoch)
	}
	b.group = &Group{meta: meta, history: history{baseRev: meta.GetRevision()}}
	b.edit, b.from, b.newest = View{level: meta.GetLevel()}.txn(), 0, 0
	return nil
}

// secret comes before the resources that refer to it.
func (b *builder) secret(s *musterv1.SnapshotSecret) error {
	if b.group == nil || s.GetGroup() != b.group.ID() || b.newest != 0 || b.from != 0 {
		return fmt.Errorf("is a secret of group %q, out of place", s.GetGroup())
	}
	if b.edit.refusesDocument(s.GetReference()) {
		return nil // the group is restored at a lower level
	}
	stored := s.GetSecret()
	if s.GetDeleted() {
		stored = tombstone
	}
	b.edit.secrets.Insert([]byte(s.GetReference()), stored)
	return nil
}

func (b *builder) resource(r *musterv1.SnapshotResource) error {
	key := resource.KeyOf(r.GetStored().GetResource())
	switch {
	case b.group == nil || r.GetGroup() != b.group.ID():
		return fmt.Errorf("is a resource of group %q, out of place", r.GetGroup())
	case b.from != 0 && !b.allowsGaps():
		return errors.New("is a resource after revisions")
	case b.from != 0 && r.GetStored() == nil:
		b.gap = true
		b.edit.remove(resource.KeyFromProto(r.GetKey()))
		return nil
	case key != resource.KeyFromProto(r.GetKey()):
		return fmt.Errorf("stores %s under the key %s", key, resource.KeyFromProto(r.GetKey()))
	case checkKey(key) != "":
		return fmt.Errorf("%s: %s", key, checkKey(key))
	case b.from == 0 && b.edit.get(key) != nil:
		return fmt.Errorf("duplicates %s", key)
	}
	stored := r.GetStored()
	if stored.GetRevision() == 0 || stored.GetCreatedRevision() > stored.GetRevision() {
		return fmt.Errorf("%s has revision %d, but was created in %d", key, stored.GetRevision(), stored.GetCreatedRevision())
	}
	b.newest, b.gap = max(b.newest, stored.GetRevision()), b.from != 0
	b.edit.set(b.edit.withSecrets(&Entry{
		Key: key, Resource: stored.GetResource(), Revision: stored.GetRevision(),
		Author: stored.GetAuthor(), Created: stored.GetCreatedRevision(),
	}))
	return nil
}

// revision replays one revision on top of the ones before it.
func (b *builder) revision(r *musterv1.SnapshotRevision) error {
	info := r.GetRevision()
	if b.group == nil || r.GetGroup() != b.group.ID() {
		return fmt.Errorf("is a revision of group %q, out of place", r.GetGroup())
	}
	var before *View
	switch n := info.GetRevision(); {
	case n == 0:
		return errors.New("is a revision 0")
	case b.from == 0:
		if err := b.setBase(n - 1); err != nil {
			return err
		}
	case n > b.from+1 && n > b.newest && b.allowsGaps():
		b.group.view = b.edit.commit()
		before = new(b.group.view)
	case n != b.from+1 || b.gap:
		return fmt.Errorf("is revision %d after %d", n, b.from)
	}
	b.from, b.gap = info.GetRevision(), false
	tx := b.group.view.txn()
	for _, c := range info.GetChanges() {
		if err := replay(tx, c, info); err != nil {
			return fmt.Errorf("revision %d: %w", info.GetRevision(), err)
		}
	}
	b.group.view = tx.commit()
	b.edit = b.group.view.txn()
	kept := newRecord(info, b.group.view, r.GetMark())
	kept.before = before
	// The builder alone holds the history, so it may grow in place.
	b.group.history.records = append(b.group.history.records, kept)
	b.group.history.pack(maxOpenHistory)
	return nil
}

// allowsGaps reports whether revisions may be missing from the group's history. Resource records between two
// revisions then hold what the missing ones changed.
func (b *builder) allowsGaps() bool {
	return levelOf(b.group.meta.GetLevel()).thinsHistory()
}

// setBase ends the resource records: they are the group at a revision.
func (b *builder) setBase(revision uint64) error {
	if b.newest > revision {
		return fmt.Errorf("group %q at revision %d contains a resource of revision %d", b.group.ID(), revision, b.newest)
	}
	b.group.view = b.edit.commit()
	b.group.history = history{base: b.group.view, baseRev: revision}
	return nil
}

func replay(tx viewTxn, c *musterv1.ResourceChange, info *musterv1.Revision) error {
	key := resource.KeyFromProto(c.GetKey())
	if reason := checkKey(key); reason != "" {
		return errors.New(reason)
	}
	before := tx.get(key)
	if (before == nil) != (c.GetBefore() == nil) || (before != nil && !proto.Equal(before.Resource, c.GetBefore())) {
		return fmt.Errorf("%s does not match the revision's record", key)
	}
	switch {
	case before == nil && c.GetAfter() == nil:
		return fmt.Errorf("%s has neither a before nor an after", key)
	case before != nil:
		c.Before = before.Resource // once in memory is enough
	}
	if c.GetAfter() != nil && resource.KeyOf(c.GetAfter()) != key {
		return fmt.Errorf("stores %s under the key %s", resource.KeyOf(c.GetAfter()), key)
	}
	redo(tx, c, info, View{})
	return nil
}

// endGroup checks the current group against its description and adds it to the state.
func (b *builder) endGroup() error {
	g := b.group
	if g == nil {
		return nil
	}
	if b.from == 0 {
		if err := b.setBase(g.Revision()); err != nil {
			return err
		}
	} else if b.from != g.Revision() || b.gap {
		return fmt.Errorf("ends group %q at revision %d, which should be at %d", g.ID(), b.from, g.Revision())
	}
	if uint64(g.view.Len()) != g.meta.GetResources() {
		return fmt.Errorf("ends group %q with %d resources, which should have %d", g.ID(), g.view.Len(), g.meta.GetResources())
	}
	for e := range g.view.Entries() {
		if _, parent := parentOf(e); parent != (resource.Key{}) {
			if _, found := g.view.Get(parent); !found {
				return fmt.Errorf("ends group %q, where %s lacks %s", g.ID(), e.Key, parent)
			}
		}
	}
	if err := g.checkForms(); err != nil {
		return err
	}
	if b.stable != nil {
		g.staging.stable, b.stable = b.stable.commit(), nil
	}
	g.bytes = g.bytesAfter(nil)
	s := b.state
	s.groups, _, _ = s.groups.Insert([]byte(g.ID()), g)
	s.names, _, _ = s.names.Insert([]byte(g.meta.GetName()), g.ID())
	s.prefixes, _, _ = s.prefixes.Insert(prefixKey(g.meta), g.ID())
	b.group = nil
	return nil
}

func (b *builder) tombstone(g *musterv1.Group) error {
	if err := b.endGroup(); err != nil {
		return err
	}
	b.tail = true
	if _, alive := b.state.groups.Get([]byte(g.GetId())); alive || g.GetRevision() == 0 || g.GetRevision() > maxVersion {
		return fmt.Errorf("has an invalid deletion record for group %q", g.GetId())
	}
	b.state.tombstones, _, _ = b.state.tombstones.Insert([]byte(g.GetId()), g.GetRevision())
	return nil
}

func (b *builder) apiKey(k *musterv1.ApiKey) error {
	if err := b.endGroup(); err != nil {
		return err
	}
	b.tail = true
	if _, known := b.state.apiKeys.Get(k.GetSha256()); known || len(k.GetSha256()) != sha256.Size {
		return fmt.Errorf("has a duplicate or empty API key %q", k.GetName())
	}
	b.state.apiKeys, _, _ = b.state.apiKeys.Insert(k.GetSha256(), k)
	return nil
}

func (b *builder) request(r *musterv1.SnapshotRequest) error {
	if err := b.endGroup(); err != nil {
		return err
	}
	b.tail = true
	result, err := decodeResult(r.GetResult())
	if err != nil {
		return err
	}
	if _, known := b.state.requests.get(r.GetRequestId()); known || r.GetRequestId() == "" {
		return errors.New("duplicates a request")
	}
	b.state.requests = b.state.requests.remember(r.GetRequestId(), result)
	return nil
}

func (b *builder) trailer(t *musterv1.SnapshotTrailer) error {
	if err := b.endGroup(); err != nil {
		return err
	}
	if t.GetRecords() != b.sum.records {
		return fmt.Errorf("counts %d records, but there are %d", t.GetRecords(), b.sum.records)
	}
	if sum := b.sum.hash.Sum(nil); len(t.GetSha256()) != sha256.Size || !bytes.Equal(sum, t.GetSha256()) {
		return errors.New("has a checksum that does not match the preceding records")
	}
	b.done = true
	return nil
}
