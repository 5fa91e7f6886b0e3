package state

import (
	"cmp"
	"slices"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// maxOpenHistory is how many bytes of a group's newest revisions stay uncompressed. Without it an
// object of a few megabytes that changes all day would take hundreds of megabytes.
const maxOpenHistory = 16 << 20

// history holds the kept revisions, oldest first, and the view before the oldest. Below level 4 they are
// consecutive; retention.go says which are missing otherwise. It is immutable.
type history struct {
	base    View
	baseRev uint64
	records []*record
}

// record is one kept revision.
type record struct {
	// info is the revision without the objects before and after. Only its keys have display names.
	info *musterv1.Revision
	mark uint64
	// whole is info with the objects, size its size in bytes, and view the group at the
	// revision. A packed revision has only packed instead: whole, compressed.
	whole  *musterv1.Revision
	size   int
	view   View
	packed []byte
	// before is the group at the previous revision if that was dropped and an earlier one is kept.
	before *View
	// endpoints is set if the revision changed nothing but the nodes of upstreams.
	endpoints bool
	// secrets is set if the revision changed nothing but the values of secrets.
	secrets bool
	edits   []Edit
}

func (r *record) revision() uint64 { return r.info.GetRevision() }

func newRecord(whole *musterv1.Revision, view View, mark uint64) *record {
	return &record{
		info: withoutBodies(whole), mark: mark, whole: whole, size: proto.Size(whole), view: view,
		endpoints: onlyEndpoints(whole), secrets: onlySecrets(whole), edits: editsOf(whole),
	}
}

// withoutBodies copies a revision with display names in place of the objects before and after.
func withoutBodies(rev *musterv1.Revision) *musterv1.Revision {
	out := &musterv1.Revision{
		Revision:    rev.GetRevision(),
		Epoch:       rev.GetEpoch(),
		Author:      rev.GetAuthor(),
		Message:     rev.GetMessage(),
		CommittedAt: rev.GetCommittedAt(),
		RollbackTo:  rev.GetRollbackTo(),
		Level:       rev.GetLevel(),
		SeriesBase:  rev.GetSeriesBase(),
		Rollout:     rev.GetRollout(),
		Changes:     make([]*musterv1.ResourceChange, len(rev.GetChanges())),
	}
	for i, c := range rev.GetChanges() {
		out.Changes[i] = &musterv1.ResourceChange{Key: namedKey(c), Result: c.GetResult()}
	}
	return out
}

// search returns the index of the oldest kept revision that is not before the given one.
func (h history) search(revision uint64) (index int, found bool) {
	return slices.BinarySearchFunc(h.records, revision, func(r *record, revision uint64) int { return cmp.Compare(r.revision(), revision) })
}

func (h history) get(revision uint64) (*record, bool) {
	if i, found := h.search(revision); found {
		return h.records[i], true
	}
	return nil, false
}

// between returns the kept revisions after from and up to to, oldest first.
func (h history) between(from, to uint64) []*record {
	first, _ := h.search(from + 1)
	end, _ := h.search(to + 1)
	return h.records[first:end]
}

// at returns the group at a kept revision, or just before one. For a packed one it replays the changes
// since the base or the last gap.
func (h history) at(revision uint64) (View, bool) {
	i, found := h.search(revision)
	switch {
	case revision == h.baseRev:
		return h.base, true
	case !found && i < len(h.records) && h.records[i].before != nil && h.records[i].revision() == revision+1:
		return *h.records[i].before, true
	case !found:
		return View{}, false
	case h.records[i].packed == nil:
		return h.records[i].view, true
	}
	// The newest is never packed.
	open := h.records[slices.IndexFunc(h.records, func(r *record) bool { return r.packed == nil })].view
	start, replay := h.base, h.records[:i+1]
	for j, r := range replay {
		if r.before != nil {
			start, replay = *r.before, h.records[j:i+1]
		}
	}
	tx := start.txn()
	for _, r := range replay {
		info := r.open()
		for _, c := range info.GetChanges() {
			redo(tx, c, info, open)
		}
	}
	return tx.commit(), true
}

// with returns the history with one more revision, trimmed to the limit.
func (h history) with(r *record, limit uint32) history {
	if l := level(r.info.GetLevel()); l != 0 && !l.thinsHistory() { // lower levels have no gaps
		h = h.consecutive()
	}
	records := make([]*record, len(h.records)+1)
	copy(records, h.records)
	records[len(h.records)] = r
	h.records, limit = records, max(limit, 1)
	if len(h.records) > int(limit) && r.view.rules().thinsHistory() {
		h = h.thinned(r.view.rules())
	}
	if excess := len(h.records) - int(limit); excess > 0 {
		h = h.from(excess)
		clear(records[:excess]) // the array must not keep them in memory
	}
	h.pack(maxOpenHistory)
	return h
}

// trimmed drops the oldest revisions above the limit, which must be at least 1.
func (h history) trimmed(limit uint32) history {
	excess := len(h.records) - int(limit)
	if excess <= 0 {
		return h
	}
	return h.from(excess)
}

// from returns the history that begins with the record at an index, on the view before that record.
func (h history) from(index int) history {
	first := h.records[index]
	h.base, _ = h.at(first.revision() - 1)
	h.baseRev, h.records = first.revision()-1, h.records[index:]
	if first.before != nil {
		whole := *first
		whole.before = nil
		h.records = slices.Concat([]*record{&whole}, h.records[1:])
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
	return &record{info: r.info, mark: r.mark, before: r.before, endpoints: r.endpoints, secrets: r.secrets, edits: r.edits, packed: packer.EncodeAll(encoded, nil)}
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
