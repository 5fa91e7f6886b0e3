package dataplane

import (
	"bytes"
	"cmp"
	"context"
	"crypto/cipher"
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/wire"
)

// ObjectStore is the storage of a FallbackStore: named objects that are written atomically. An
// implementation must be safe for concurrent use and return when ctx ends. Package bucket has
// one for S3.
type ObjectStore interface {
	// List returns the objects whose names begin with prefix, in any order.
	List(ctx context.Context, prefix string) ([]Object, error)
	// Get returns an object's content, or ErrNoObject.
	Get(ctx context.Context, name string) ([]byte, error)
	// Put writes or replaces an object.
	Put(ctx context.Context, name string, content []byte) error
	// Delete removes an object; a missing one is no error.
	Delete(ctx context.Context, name string) error
}

// Object is an object in an ObjectStore.
type Object struct {
	Name     string
	Size     int64 // in bytes
	Modified time.Time
}

// ErrNoObject is returned by ObjectStore.Get for a missing object.
var ErrNoObject = errors.New("there is no such object")

// FallbackStoreConfig configures a FallbackStore. Store is required.
type FallbackStoreConfig struct {
	Store ObjectStore
	// Key, when set, encrypts the snapshots, and unencrypted ones are refused. It is key
	// material of at least 16 bytes, the same for writers and readers. Snapshots contain
	// private keys: without Key the store must be kept secret.
	Key []byte
	// ManifestKeys, when set, are public keys; the Manifest of a snapshot must be signed with
	// one of them.
	ManifestKeys []ed25519.PublicKey
	// Keep is how many revisions of a group are kept. Default: 5.
	Keep int
	// Interval is the shortest time between two writes of a group. Default: 10 s.
	Interval time.Duration
	// Recheck is the longest time after which a writer looks at the store though its group has not
	// changed, and writes what is missing. Default: 1 minute.
	Recheck time.Duration
	// Timeout bounds each request to the store, plus a second for each 4 KiB of an object.
	// Default: 30 s.
	Timeout time.Duration
}

// FallbackStore keeps the last configurations of groups outside this machine, for data planes
// that have neither a server nor a configuration on disk. Each revision is an object in the
// format of the cache, so an older one never replaces a newer one. It is safe for concurrent
// use, also by many processes.
type FallbackStore struct {
	cfg  FallbackStoreConfig
	aead cipher.AEAD
	// variant separates views of the same groups for different readers.
	variant string
	ids     bool          // groups are always named by their ids
	writing chan struct{} // bounds concurrent writes
	names   *aliasCache
	admit   func(*State) error // if set, newest skips the states that it refuses
	// node is the id of a reader that takes part in rollouts; empty for the stable side.
	node string
	// since is the earliest creation time of a group that a reader takes.
	since time.Time
}

// Since returns the store for a reader whose group was created at a time. It skips the configurations of earlier groups
// with the same id, which a reader with a certificate of the built-in CA does anyway.
func (f *FallbackStore) Since(created time.Time) *FallbackStore {
	reader := *f
	reader.since = created
	return &reader
}

// writesAtOnce bounds the concurrent writes of a process with many groups.
const writesAtOnce = 2

// NewFallbackStore returns a fallback store, without any request to it.
func NewFallbackStore(cfg FallbackStoreConfig) (*FallbackStore, error) {
	if cfg.Store == nil {
		return nil, errors.New("dataplane: a fallback store needs an object store")
	}
	if len(cfg.Key) > 0 && len(cfg.Key) < minCacheKey {
		return nil, ErrCacheKey
	}
	if cfg.Keep <= 0 {
		cfg.Keep = 5
	}
	orDefault(&cfg.Interval, 10*time.Second)
	orDefault(&cfg.Recheck, time.Minute)
	orDefault(&cfg.Timeout, 30*time.Second)
	aead, err := cacheAEAD(cfg.Key)
	if err != nil {
		return nil, fmt.Errorf("dataplane: key of the fallback store: %w", err)
	}
	return &FallbackStore{cfg: cfg, aead: aead, writing: make(chan struct{}, writesAtOnce), names: &aliasCache{}}, nil
}

// Variant returns a fallback store for another view of the same groups, in the same object store.
func (f *FallbackStore) Variant(name string) *FallbackStore {
	c := *f
	c.variant = "-" + name
	return &c
}

// variantName is the variant in a file's header.
func (f *FallbackStore) variantName() string {
	return cmp.Or(strings.TrimPrefix(f.variant, "-"), "main")
}

// KeptSnapshot is a snapshot in a fallback store, as described by its name.
type KeptSnapshot struct {
	Object
	// Group is the group's id.
	Group           string
	Epoch, Revision uint64
	// Relay reports whether a relay wrote it. Such a snapshot is for relays and data planes,
	// and has the Manifest that the server signed. Others are for data planes only.
	Relay bool
}

func (k KeptSnapshot) version() version { return wire.NewVersion(k.Epoch, k.Revision) }

// Kinds of snapshots: written by a relay, or by a data plane.
const (
	kindRelay   = "relay"
	kindGateway = "gateway"
)

func kindOf(types []string) string {
	if slices.Contains(types, RelayType) {
		return kindRelay
	}
	return kindGateway
}

// objectName returns the name of a snapshot. Names sort by version.
func (f *FallbackStore) objectName(group, kind string, v version) string {
	return fmt.Sprintf("%s%010d.%020d.%s%s", groupPrefix(group), v.Epoch, v.Revision, kind, f.variant)
}

func groupPrefix(group string) string { return "groups/" + escapeName(group) + "/" }

// parseObject parses the name of a snapshot; ok is false for other objects.
func (f *FallbackStore) parseObject(group string, o Object) (k KeptSnapshot, ok bool) {
	parts := strings.Split(strings.TrimPrefix(o.Name, groupPrefix(group)), ".")
	if len(parts) != 3 {
		return k, false
	}
	k = KeptSnapshot{Object: o, Group: group, Relay: parts[2] == kindRelay+f.variant}
	var err1, err2 error
	k.Epoch, err1 = strconv.ParseUint(parts[0], 10, 64)
	k.Revision, err2 = strconv.ParseUint(parts[1], 10, 64)
	return k, err1 == nil && err2 == nil && (k.Relay || parts[2] == kindGateway+f.variant)
}

// list returns the snapshots of a group like Snapshots; there reports whether the group has any
// objects, also of other variants.
func (f *FallbackStore) list(ctx context.Context, id string) (out []KeptSnapshot, there bool, err error) {
	objects, err := f.cfg.Store.List(ctx, groupPrefix(id))
	if err != nil {
		return nil, false, fmt.Errorf("list the fallback store: %w", err)
	}
	for _, o := range objects {
		if k, ok := f.parseObject(id, o); ok {
			out = append(out, k)
		}
	}
	slices.SortFunc(out, func(a, b KeptSnapshot) int {
		return cmp.Or(cmp.Compare(b.Epoch, a.Epoch), cmp.Compare(b.Revision, a.Revision), compareBool(b.Relay, a.Relay))
	})
	return out, len(objects) > 0, nil
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// Reasons to refuse a snapshot of the fallback store.
var (
	errVersionName = errors.New("its version differs from its name")
	errOtherView   = errors.New("it was not written by a relay")
	errVariant     = errors.New("its view of the group differs from its name")
)

// Read returns a snapshot with the resources of the types, by default DefaultTypes. It checks the
// checksums, the group, the version, the Manifest and, with ManifestKeys, the signature.
func (f *FallbackStore) Read(ctx context.Context, k KeptSnapshot, types []string) (*State, error) {
	if len(types) == 0 {
		types = DefaultTypes()
	}
	if kindOf(types) == kindRelay && !k.Relay {
		return nil, errOtherView
	}
	b, err := f.fetch(ctx, k)
	if err != nil {
		return nil, err
	}
	return f.open(b, k, types)
}

// withTimeout bounds a request to the store by its size, so that slow links suffice.
func (f *FallbackStore) withTimeout(ctx context.Context, bytes int64) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, f.cfg.Timeout+time.Duration(bytes/leastRate)*time.Second)
}

func (f *FallbackStore) fetch(ctx context.Context, k KeptSnapshot) ([]byte, error) {
	ctx, cancel := f.withTimeout(ctx, k.Size)
	defer cancel()
	return f.cfg.Store.Get(ctx, k.Name)
}

// open is Read for a fetched object.
func (f *FallbackStore) open(b []byte, k KeptSnapshot, types []string) (*State, error) {
	s, header, err := readBase(bytes.NewReader(b), k.Group, f.aead)
	if err != nil {
		return nil, err
	}
	if wire.NewVersion(header.Epoch, header.Revision) != k.version() {
		return nil, fmt.Errorf("%w: %d.%d", errVersionName, header.Epoch, header.Revision)
	}
	if v := header.Variant; v != "" && v != f.variantName() {
		return nil, fmt.Errorf("%w: %q", errVariant, v)
	}
	if s, err = s.decodeManifest(); err != nil {
		return nil, fmt.Errorf("%w: its manifest: %w", errNotCache, err)
	}
	if !k.Relay {
		return s.only(types), s.verify(k.Group, types, f.cfg.ManifestKeys)
	}
	if s.Manifest() == nil {
		return nil, errNoManifest
	}
	if err := s.verify(k.Group, []string{RelayType}, f.cfg.ManifestKeys); err != nil {
		return nil, err
	}
	if kindOf(types) == kindRelay {
		return s, nil
	}
	return s.fromRelay(types, f.node), nil
}

// newest returns the newest valid snapshot of a group above a version; nil if there is none. It
// calls refuse for each one that is invalid or not admitted.
func (f *FallbackStore) newest(ctx context.Context, group string, types []string, above version, refuse func(KeptSnapshot, error)) (*State, error) {
	listing, cancel := f.withTimeout(ctx, 0)
	defer cancel()
	kept, err := f.Snapshots(listing, group)
	if err != nil {
		return nil, err
	}
	for _, k := range kept {
		if !above.Less(k.version()) {
			break
		}
		if kindOf(types) == kindRelay && !k.Relay {
			continue
		}
		s, err := f.Read(ctx, k, types)
		if err == nil && f.admit != nil {
			err = f.admit(s)
		}
		if err == nil {
			return s, nil
		}
		var late net.Error
		if ctx.Err() != nil || errors.As(err, &late) && late.Timeout() {
			return nil, err // an older one would take as long
		}
		refuse(k, err)
	}
	return nil, nil
}

// writeResult describes a write.
type writeResult struct {
	bytes   int
	there   bool            // the version existed already
	differs bool            // with other content, found now, which stays
	newer   string          // the name of a valid newer snapshot
	refused []refusedObject // invalid ones of this version or newer, found now
}

// refusedObject is an invalid object.
type refusedObject struct {
	name   string
	reason error
}

// verdicts are the objects that a writer has checked.
type verdicts map[objectStamp]verdict

// verdict is why an object is invalid, or else its content.
type verdict struct {
	reason  error
	content content
}

// objectStamp changes when an object is written again.
type objectStamp struct {
	name           string
	size, modified int64
}

func stampOf(k KeptSnapshot) objectStamp { return objectStamp{k.Name, k.Size, k.Modified.UnixNano()} }

// check reads an object that may replace a write, once. err is a failure of the store.
func (f *FallbackStore) check(ctx context.Context, k KeptSnapshot, types []string, known verdicts) (v verdict, again bool, err error) {
	if v, again = known[stampOf(k)]; again {
		return v, true, nil
	}
	b, err := f.fetch(ctx, k)
	switch {
	case errors.Is(err, ErrNoObject): // just removed
		return verdict{reason: err}, true, nil
	case err != nil:
		return v, false, fmt.Errorf("read %s of the fallback store: %w", k.Name, err)
	}
	s, reason := f.open(b, k, types)
	if v.reason = reason; reason == nil {
		v.content = storedContent(s)
	}
	known[stampOf(k)] = v
	return v, false, nil
}

// maySuitOthers reports whether an object is refused only because this process lacks a key or
// is older. Then it is not replaced.
func maySuitOthers(reason error) bool {
	return errors.Is(reason, errNoKey) || errors.Is(reason, errCacheFormat)
}

// write writes a state as a snapshot, unless a valid newer one exists or one of its version that c
// leaves, and removes excess snapshots. known and c are kept between calls.
func (f *FallbackStore) write(ctx context.Context, group string, s *State, types []string, known verdicts, c *claim) (done writeResult, err error) {
	select {
	case f.writing <- struct{}{}:
		defer func() { <-f.writing }()
	case <-ctx.Done():
		return writeResult{}, ctx.Err()
	}
	listing, cancel := f.withTimeout(ctx, 0)
	defer cancel()
	kind, at := kindOf(types), wire.NewVersion(s.Epoch(), s.Revision())
	all, _, err := f.list(listing, group)
	if err != nil {
		return writeResult{}, err
	}
	all = slices.DeleteFunc(all, func(k KeptSnapshot) bool { return k.Relay != (kind == kindRelay) })
	present := map[objectStamp]bool{}
	for _, k := range all {
		present[stampOf(k)] = true
	}
	maps.DeleteFunc(known, func(o objectStamp, _ verdict) bool { return !present[o] })
	c.follow(at, storedContent(s))
	contested := false
	for _, k := range all {
		if k.version().Less(at) {
			break
		}
		v, again, err := f.check(ctx, k, types, known)
		if err != nil {
			return done, err
		}
		if v.reason != nil && !again {
			done.refused = append(done.refused, refusedObject{k.Name, v.reason})
		}
		switch {
		case at.Less(k.version()):
			if v.reason == nil {
				done.newer = k.Name
				return done, nil
			}
		case isDamage(v.reason):
		case v.reason == nil && v.content.covers(c.content):
			c.stored, done.there = true, true
			return done, nil
		case c.replaces(v):
			contested = true
		default:
			done.there, done.differs = true, !again
			return done, nil
		}
	}
	var b bytes.Buffer
	if _, err := writeBase(&b, cacheHeader{Kind: "base", Group: group, Variant: f.variantName(), Epoch: at.Epoch, Revision: at.Revision}, s, f.aead); err != nil {
		return done, err
	}
	name := f.objectName(group, kind, at)
	done.bytes = b.Len()
	writing, cancel := f.withTimeout(ctx, int64(done.bytes))
	defer cancel()
	if err := f.cfg.Store.Put(writing, name, b.Bytes()); err != nil {
		return done, fmt.Errorf("write to the fallback store: %w", err)
	}
	c.wrote(contested)
	maps.DeleteFunc(known, func(o objectStamp, _ verdict) bool { return o.name == name })
	return done, f.prune(ctx, all, name, at, c.olderToKeep(s, f.cfg.Keep-1), known)
}

// prune removes the snapshots before the written one but for so many. Invalid ones do not count. Invalid ones above the written
// version stay for an operator to remove.
func (f *FallbackStore) prune(ctx context.Context, all []KeptSnapshot, written string, at version, left int, known verdicts) error {
	ctx, cancel := f.withTimeout(ctx, 0)
	defer cancel()
	for _, k := range all {
		switch {
		case k.Name == written || at.Less(k.version()):
			continue
		case left > 0:
			if known[stampOf(k)].reason == nil {
				left--
			}
			continue
		}
		if err := f.cfg.Store.Delete(ctx, k.Name); err != nil {
			return fmt.Errorf("remove an old snapshot from the fallback store: %w", err)
		}
	}
	return nil
}
