package state

import (
	"iter"
	"slices"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// maxOpenHistory is how many bytes of a group's newest revisions stay uncompressed. Without it an
// object of a few megabytes that changes all day would take hundreds of megabytes.
const maxOpenHistory = 16 << 20

// history holds the kept revisions, which are consecutive, and the view before the oldest of
// them. It is immutable.
type history struct {
	base    View
	baseRev uint64
	records []*record
}

// record is one kept revision.
type record struct {
	// info is the revision without the objects before and after.
	info *musterv1.Revision
	mark uint64
	// whole is info with the objects, size its size in bytes, and view the group at the
	// revision. A packed revision has only packed instead: whole, compressed.
	whole  *musterv1.Revision
	size   int
	view   View
	packed []byte
}

func newRecord(whole *musterv1.Revision, view View, mark uint64) *record {
	return &record{info: withoutBodies(whole), mark: mark, whole: whole, size: proto.Size(whole), view: view}
}

// withoutBodies copies a revision without the objects before and after.
func withoutBodies(rev *musterv1.Revision) *musterv1.Revision {
	out := &musterv1.Revision{
		Revision:    rev.GetRevision(),
		Epoch:       rev.GetEpoch(),
		Author:      rev.GetAuthor(),
		Message:     rev.GetMessage(),
		CommittedAt: rev.GetCommittedAt(),
		RollbackTo:  rev.GetRollbackTo(),
		Level:       rev.GetLevel(),
		Changes:     make([]*musterv1.ResourceChange, len(rev.GetChanges())),
	}
	for i, c := range rev.GetChanges() {
		out.Changes[i] = &musterv1.ResourceChange{Key: c.GetKey(), Result: c.GetResult()}
	}
	return out
}

func (h history) get(revision uint64) (*record, bool) {
	if revision <= h.baseRev || revision-h.baseRev > uint64(len(h.records)) {
		return nil, false
	}
	return h.records[revision-h.baseRev-1], true
}

// between yields the kept revisions from..to, oldest first.
func (h history) between(from, to uint64) iter.Seq[*record] {
	return func(yield func(*record) bool) {
		for revision := max(from, h.baseRev+1); revision <= to; revision++ {
			r, found := h.get(revision)
			if !found || !yield(r) {
				return
			}
		}
	}
}

// at returns the group at a revision. For a packed one it replays the changes since the base.
func (h history) at(revision uint64) (View, bool) {
	if revision == h.baseRev {
		return h.base, true
	}
	r, found := h.get(revision)
	if !found {
		return View{}, false
	}
	if r.packed == nil {
		return r.view, true
	}
	// The newest is never packed.
	open := h.records[slices.IndexFunc(h.records, func(r *record) bool { return r.packed == nil })].view
	tx := h.base.txn()
	for r := range h.between(h.baseRev+1, revision) {
		info := r.open()
		for _, c := range info.GetChanges() {
			redo(tx, c, info, open)
		}
	}
	return tx.commit(), true
}

// with returns the history with one more revision, trimmed to the limit.
func (h history) with(r *record, limit uint32) history {
	h = h.trimmed(max(limit, 1) - 1)
	records := make([]*record, len(h.records)+1)
	copy(records, h.records)
	records[len(h.records)] = r
	h.records = records
	h.pack(maxOpenHistory)
	return h
}

// trimmed drops the oldest revisions above the limit; the view of the last one
// dropped becomes the base.
func (h history) trimmed(limit uint32) history {
	if excess := len(h.records) - int(limit); excess > 0 {
		revision := h.baseRev + uint64(excess)
		h.base, _ = h.at(revision)
		h.baseRev, h.records = revision, h.records[excess:]
	}
	return h
}

// pack compresses all revisions except the newest, up to limit bytes. It changes the slice of
// records, which the caller must own.
func (h history) pack(limit int) {
	open := 0
	for i := len(h.records) - 1; i >= 0 && h.records[i].packed == nil; i-- {
		if open > limit {
			h.records[i] = h.records[i].pack()
			continue
		}
		open += h.records[i].size
	}
}

// The codecs keep no state between calls. The window is large enough for an object before and
// after a change.
var (
	packer, _   = zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(8<<20), zstd.WithEncoderConcurrency(1))
	unpacker, _ = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
)

func (r *record) pack() *record {
	// Marshalling cannot fail: the message came from the log or a snapshot.
	encoded, _ := marshal.Marshal(r.whole)
	return &record{info: r.info, mark: r.mark, packed: packer.EncodeAll(encoded, nil)}
}

// open returns the revision with the objects before and after.
func (r *record) open() *musterv1.Revision {
	if r.packed == nil {
		return r.whole
	}
	info := &musterv1.Revision{}
	encoded, err := unpacker.DecodeAll(r.packed, nil)
	if err == nil {
		err = proto.Unmarshal(encoded, info)
	}
	if err != nil {
		panic("state: cannot decode a packed revision: " + err.Error()) // vet:allow the memory is damaged
	}
	return info
}

// redo replays a change. If open still has the entry that the change made, it is shared.
func redo(tx viewTxn, c *musterv1.ResourceChange, info *musterv1.Revision, open View) {
	key := resource.KeyFromProto(c.GetKey())
	if c.GetAfter() == nil {
		tx.remove(key)
		return
	}
	if e, found := open.Get(key); found && e.Revision == info.GetRevision() {
		tx.set(e)
		return
	}
	created := info.GetRevision()
	if before := tx.get(key); before != nil {
		created = before.Created
	}
	tx.set(tx.withSecrets(&Entry{Key: key, Resource: c.GetAfter(), Revision: info.GetRevision(), Author: info.GetAuthor(), Created: created}))
}
