package state

import (
	"crypto/sha256"
	"hash"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/release"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// formatOf returns the format of a snapshot that needs a release. All formats have the same structure: their
// numbers make older servers refuse what they would misread. Releases 0.1 and 0.2 share format 1.
func formatOf(n release.Number) uint32 { return uint32(n) - 1 }

// Snapshot yields the state as records: the header, with the audit records; for each group by id its
// description, the resources at the revision before its oldest kept one, and
// the kept revisions and the forms; a group record without a prefix for each deleted group
// whose last revision is remembered; the API keys; the ACME records; the remembered requests,
// oldest first; the trailer. Equal states yield equal records.
func (s *State) Snapshot() iter.Seq2[*musterv1.SnapshotRecord, error] {
	return func(yield func(*musterv1.SnapshotRecord, error) bool) {
		sum := newChecksum()
		for r := range s.records(formatOf(s.release)) {
			data, err := marshal.Marshal(r)
			if err != nil {
				yield(nil, err)
				return
			}
			sum.add(data)
			if !yield(r, nil) {
				return
			}
		}
		yield(sum.trailer(), nil)
	}
}

// Encoded yields the same records encoded; the checksum in the trailer is over
// exactly these bytes.
func (s *State) Encoded() iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		sum := newChecksum()
		for r := range s.records(formatOf(s.release)) {
			data, err := marshal.Marshal(r)
			if err != nil {
				yield(nil, err)
				return
			}
			sum.add(data)
			if !yield(data, nil) {
				return
			}
		}
		yield(marshal.Marshal(sum.trailer()))
	}
}

// Checksum returns the SHA-256 of the state's snapshot without log index, term, cluster ID and audit records: equal
// on all servers with the same content.
func (s *State) Checksum() ([sha256.Size]byte, error) {
	sum := newChecksum()
	bare := s.At(0, 0).WithStale(false).WithClusterID("")
	bare.audit = newAuditLog()
	for r := range bare.records(1) { // any format, but the same in all releases
		data, err := marshal.Marshal(r)
		if err != nil {
			return [sha256.Size]byte{}, err
		}
		sum.add(data)
	}
	return [sha256.Size]byte(sum.hash.Sum(nil)), nil
}

var marshal = proto.MarshalOptions{Deterministic: true}

// checksum counts and hashes encoded records.
type checksum struct {
	hash    hash.Hash
	records uint64
}

func newChecksum() *checksum { return &checksum{hash: sha256.New()} }

func (c *checksum) add(record []byte) {
	// With their lengths, so that different sequences of records differ.
	var length [8]byte
	for i, n := 0, uint64(len(record)); i < 8; i++ {
		length[7-i] = byte(n >> (8 * i))
	}
	c.hash.Write(length[:])
	c.hash.Write(record)
	c.records++
}

func (c *checksum) trailer() *musterv1.SnapshotRecord {
	return &musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Trailer{
		Trailer: &musterv1.SnapshotTrailer{Records: c.records, Sha256: c.hash.Sum(nil)},
	}}
}

// records yields everything but the trailer.
func (s *State) records(format uint32) iter.Seq[*musterv1.SnapshotRecord] {
	return func(yield func(*musterv1.SnapshotRecord) bool) {
		header := &musterv1.SnapshotHeader{
			Format: format, Epoch: s.epoch, Index: s.index, Term: s.term, Stale: s.stale, Audit: s.audit.all(), ClusterId: s.clusterID,
		}
		if !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Header{Header: header}}) {
			return
		}
		for g := range s.Groups() {
			if !g.yieldRecords(yield) {
				return
			}
		}
		stopped := false
		s.tombstones.Root().Walk(func(id []byte, last uint64) bool {
			tombstone := &musterv1.Group{Id: string(id), Revision: last}
			stopped = !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Group{Group: tombstone}})
			return stopped
		})
		if stopped {
			return
		}
		for k := range s.APIKeys() {
			if !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_ApiKey{ApiKey: k}}) {
				return
			}
		}
		for r := range s.ACMERecords() {
			if !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Acme{Acme: r}}) {
				return
			}
		}
		for r := range s.joining.records() {
			if !yield(r) {
				return
			}
		}
		s.requests.bySeq.Root().Walk(func(_ []byte, m *remembered) bool {
			return !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Request{Request: &musterv1.SnapshotRequest{RequestId: m.key, Result: m.result}}})
		})
	}
}

func (g *Group) yieldRecords(yield func(*musterv1.SnapshotRecord) bool) bool {
	if !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Group{Group: g.meta}}) {
		return false
	}
	if !g.yieldSecrets(g.view, yield) {
		return false
	}
	h := g.history
	for e := range h.base.Entries() {
		if !yield(g.resourceRecord(e.Key, e)) {
			return false
		}
	}
	previous := h.baseRev
	for _, r := range h.records {
		if r.before != nil {
			kept, _ := h.at(previous)
			for c := range Differences(kept, *r.before) {
				if !sameRevision(c) && !yield(g.resourceRecord(c.Key, c.After)) {
					return false
				}
			}
		}
		rev := &musterv1.SnapshotRevision{Group: g.ID(), Revision: r.open(), Mark: r.mark}
		if !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Revision{Revision: rev}}) {
			return false
		}
		previous = r.revision()
	}
	for r := range g.formRecords() {
		if !yield(r) {
			return false
		}
	}
	for r := range g.stagingRecords() {
		if !yield(r) {
			return false
		}
	}
	return true
}

// sameRevision reports whether a difference is none. Replaying packed revisions makes new entries, so the pointers
// of equal ones can differ.
func sameRevision(c Change) bool {
	return c.Before != nil && c.After != nil && c.Before.Revision == c.After.Revision
}

func (g *Group) yieldSecrets(v View, yield func(*musterv1.SnapshotRecord) bool) bool {
	for ref := range v.references("") {
		secret, known := v.Secret(ref)
		r := &musterv1.SnapshotSecret{Group: g.ID(), Reference: ref, Secret: secret, Deleted: v.SecretDeleted(ref)}
		if (known || r.GetDeleted()) && !yield(&musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Secret{Secret: r}}) {
			return false
		}
	}
	return true
}

// resourceRecord returns the record of an entry, or for nil that of a deletion in a gap of the history.
func (g *Group) resourceRecord(key resource.Key, e *Entry) *musterv1.SnapshotRecord {
	r := &musterv1.SnapshotResource{Group: g.ID(), Key: key.Proto()}
	if e != nil {
		r.Stored = &musterv1.StoredResource{Resource: e.Resource, Revision: e.Revision, Author: e.Author, CreatedRevision: e.Created}
	}
	return &musterv1.SnapshotRecord{Record: &musterv1.SnapshotRecord_Resource{Resource: r}}
}
