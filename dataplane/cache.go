package dataplane

import (
	"bufio"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"

	"github.com/musterhq/muster/internal/atomicfile"
)

// cache keeps the last good configuration of one group on disk. A generation is a base file
// with the whole configuration and a journal of the changes since. The previous generation is
// kept in case the newest base is damaged: its journal ends where the newest base begins. A
// floor file holds the highest version.
//
// It is used from the operations of one disk.Files.
type cache struct {
	dir, prefix, group string
	aead               cipher.AEAD
	log                *slog.Logger
	lock               *os.File // nil while the directory can only be read

	// check refuses a loaded state. strict, for WriteAhead, syncs the floor with each state.
	check  func(*State) error
	strict bool
	// unread is set by a client that has started without the cache, because the disk hung.
	unread atomic.Bool

	scanned    bool     // floor and generation were read from disk
	floor      version  // of the newest that was written
	floorLost  bool     // the floor is unreadable or missing
	floorSlot  *os.File // the open floor file, once this process has replaced it
	loaded     uint64   // the generation that was loaded; kept until there are two newer ones
	generation uint64   // the newest, readable or not
	journal    *os.File
	frames     *frameWriter
	baseBytes  int
	format     int    // of the generation that was loaded or written last
	saved      uint64 // the number of the client's last write that succeeded
}

// journalMin is the size below which a journal never leads to a new generation.
const journalMin = 1 << 20

// ErrCacheInUse is returned by Run when another process uses the same group's
// files in CacheDir.
var ErrCacheInUse = errors.New("dataplane: the cache is in use by another process")

// newCache does not touch the disk.
func newCache(dir, group string, key []byte, log *slog.Logger) (*cache, error) {
	aead, err := cacheAEAD(key)
	if err != nil {
		return nil, fmt.Errorf("dataplane: cache key: %w", err)
	}
	return &cache{dir: dir, prefix: fileName(group), group: group, aead: aead, log: log}, nil
}

// claim creates the directory and locks the group's files.
func (c *cache) claim() (err error) {
	if c.lock != nil {
		return nil
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	if c.lock, err = lockedFile(c.path("lock")); err != nil {
		return err
	}
	c.removeTemporary()
	return nil
}

// claimLate claims a directory that could not be written or read at the start. Another process may have
// written to it since.
func (c *cache) claimLate() error {
	if c.lock != nil && c.scanned {
		return nil
	}
	if err := c.claim(); err != nil {
		return err
	}
	c.load() // for the floor, and the generation to keep
	return nil
}

// aheadError refuses a write that would replace a newer configuration, which the client has not seen.
type aheadError struct{ floor version }

func (e aheadError) Error() string {
	return fmt.Sprintf("the cache has the newer version %s, and keeps it until a server has caught up", e.floor)
}

// prepare claims the directory for a new generation with a state.
func (c *cache) prepare(s *State) error {
	err := c.claimLate()
	if err == nil && c.unread.Load() && (version{Epoch: s.Epoch(), Revision: s.Revision()}).Less(c.floor) {
		return aheadError{c.floor}
	}
	return err
}

// lockedFile opens a file and locks it. It fails with ErrCacheInUse when another process
// holds the lock.
func lockedFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		_ = f.Close() // nothing was written
		return nil, fmt.Errorf("%w: %s", ErrCacheInUse, path)
	}
	return f, nil
}

// LockDir locks a directory for this process until release is called. It fails with
// ErrCacheInUse if another process has locked it.
func LockDir(dir string) (release func(), err error) {
	f, err := lockedFile(filepath.Join(dir, "lock"))
	if err != nil {
		return func() {}, err
	}
	return func() { _ = f.Close() }, nil
}

// CachedGroup returns the id of a group from its files in CacheDir. group is the Config.Group
// with which they were written. It returns false if they do not have the id.
func CachedGroup(dir, group string, key []byte) (id string, ok bool) {
	c, err := newCache(dir, group, key, slog.New(slog.DiscardHandler))
	if err != nil {
		return "", false
	}
	s, ok := c.load()
	if !ok || s.Manifest().GetGroup() == "" {
		return "", false
	}
	return s.Manifest().GetGroup(), true
}

// escapeName makes a file name of a group's name, without slashes and dots.
func escapeName(group string) string { return strings.ReplaceAll(url.PathEscape(group), ".", "%2E") }

// longestPrefix leaves room for the rest of a file name, which has at most 255 bytes.
const longestPrefix = 200

// fileName returns the prefix of a group's files. The end of a long name, which may have 384
// bytes after escaping, is replaced with its hash.
func fileName(group string) string {
	name := escapeName(group)
	if len(name) <= longestPrefix {
		return name
	}
	sum := sha256.Sum256([]byte(group))
	return name[:longestPrefix/2] + "!" + hex.EncodeToString(sum[:16]) // no escaped name has a !
}

// removeTemporary removes the files of interrupted writes.
func (c *cache) removeTemporary() {
	left, err := filepath.Glob(filepath.Join(escapeGlob(c.dir), escapeGlob(c.prefix)+".*.tmp*"))
	hidden, _ := filepath.Glob(filepath.Join(escapeGlob(c.dir), "."+escapeGlob(c.prefix)+".*.tmp*")) // fails as the first does
	if err != nil {
		c.log.Warn("cannot list temporary cache files", "error", err)
	}
	for _, path := range append(left, hidden...) {
		if err := os.Remove(path); err != nil {
			c.log.Warn("cannot remove a temporary cache file", "file", path, "error", err)
		}
	}
}

func escapeGlob(s string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(s)
}

func (c *cache) close() error {
	var err error
	if c.journal != nil {
		err = c.journal.Close()
		c.journal = nil
	}
	c.closeFloor()
	if c.lock == nil {
		return err
	}
	return errors.Join(err, c.lock.Close())
}

// release leaves the files to another process, until claimLate.
func (c *cache) release() error {
	err := c.close()
	c.lock, c.frames, c.scanned = nil, nil, false
	return err
}

func (c *cache) path(suffix string) string { return filepath.Join(c.dir, c.prefix+"."+suffix) }

func (c *cache) basePath(generation uint64) string {
	return c.path(strconv.FormatUint(generation, 10) + ".base")
}

func (c *cache) journalPath(generation uint64) string {
	return c.path(strconv.FormatUint(generation, 10) + ".journal")
}

// load returns the newest valid configuration on disk.
func (c *cache) load() (*State, bool) {
	c.scanned = true
	c.readFloor()
	for _, generation := range c.generations() {
		c.generation = max(c.generation, generation)
		s, err := c.loadGeneration(generation)
		if err != nil {
			c.log.Error("cached configuration refused", "file", c.basePath(generation), "reason", err)
			if errors.Is(err, errEarlierGroup) {
				c.discardFloor()
			}
			continue
		}
		if s.Epoch() == c.floor.Epoch && s.Revision() < c.floor.Revision {
			c.log.Warn("cached configuration is older than the newest that was written",
				"file", c.basePath(generation), "revision", s.Revision(), "newest", c.floor.Revision)
		}
		if c.strict && c.floor == (version{}) && s.Revision() > 0 && !c.floorLost {
			// A cache with a revision has a floor. Without it, this may not be the newest.
			c.floorLost = true
			c.log.Error("cache floor is missing", "file", c.path("floor"))
		}
		c.loaded, c.format = generation, s.format()
		return s, true
	}
	return nil, false
}

// generations returns those on disk, newest first.
func (c *cache) generations() []uint64 {
	entries, err := os.ReadDir(c.dir)
	if err != nil {
		c.log.Error("cannot read the cache directory", "dir", c.dir, "error", err)
		return nil
	}
	var out []uint64
	for _, e := range entries {
		middle, ok := strings.CutPrefix(e.Name(), c.prefix+".")
		if !ok {
			continue
		}
		if number, ok := strings.CutSuffix(middle, ".base"); ok {
			if g, err := strconv.ParseUint(number, 10, 64); err == nil {
				out = append(out, g)
			}
		}
	}
	slices.Sort(out)
	slices.Reverse(out)
	return out
}

func (c *cache) loadGeneration(generation uint64) (*State, error) {
	f, err := os.Open(c.basePath(generation))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	s, h, err := readBase(f, c.group, c.aead)
	switch {
	case err != nil:
		return nil, err
	case h.Generation != generation:
		return nil, fmt.Errorf("%w: generation %d under the name of %d", errNotCache, h.Generation, generation)
	}
	if s, err = c.replay(generation, s).decodeManifest(); err != nil {
		return nil, fmt.Errorf("%w: its manifest: %w", errNotCache, err)
	}
	if c.check != nil {
		if err := c.check(s); err != nil {
			return nil, err
		}
	}
	if s.Epoch() < c.floor.Epoch {
		return nil, fmt.Errorf("%w: %d, seen %d", errOlderEpoch, s.Epoch(), c.floor.Epoch)
	}
	return s, nil
}

// replay applies the undamaged part of a generation's journal. The last record may be
// incomplete if the process died while writing it.
func (c *cache) replay(generation uint64, s *State) *State {
	path := c.journalPath(generation)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return s
	}
	refuse := func(reason error) {
		c.log.Error("remaining cached changes refused", "file", path, "reason", reason, "revision", s.Revision())
	}
	if err != nil {
		refuse(err)
		return s
	}
	defer f.Close()
	fr, h, err := newFrameReader(f, c.group, c.aead)
	if err == nil && (h.Kind != "journal" || h.Generation != generation || h.Epoch != s.Epoch() || h.Revision != s.Revision()) {
		err = fmt.Errorf("%w: it does not continue the base", errNotCache)
	}
	for err == nil {
		var payload []byte
		if payload, err = fr.read(); err != nil {
			break
		}
		var rec cacheRecord
		if rec, err = decodeRecord(payload); err != nil {
			break
		}
		for _, change := range rec.Changes {
			s = applyChange(s, change)
		}
		s = s.at(rec.Epoch, rec.Revision)
	}
	if !errors.Is(err, io.EOF) {
		refuse(err)
	}
	return s
}

// write saves the change from before to after. After a failure the next write saves all of after,
// and uses neither before nor u.
func (c *cache) write(before, after *State, u *Update) CacheWritten {
	started := time.Now()
	var w CacheWritten
	if c.frames == nil || c.frames.n > max(journalMin, c.baseBytes) || after.format() != c.format {
		w.Full = true
		if w.Err = c.prepare(after); w.Err == nil {
			w.Bytes, w.Err = c.rotate(after)
		}
	} else {
		w.Bytes, w.Err = c.append(before, after, u)
	}
	if w.Err != nil && !errors.Is(w.Err, ErrCacheInUse) {
		// The journal may end with an incomplete record: start a new generation.
		c.dropJournal()
		if c.strict { // after is served anyway, and nothing older may be after a restart
			w.Err = errors.Join(w.Err, c.writeFloor(after.Epoch(), after.Revision(), true))
		}
	}
	w.Took = time.Since(started)
	return w
}

// append writes one record.
func (c *cache) append(before, after *State, u *Update) (int, error) {
	rec := cacheRecord{Epoch: after.Epoch(), Revision: after.Revision()}
	for typeURL, t := range u.Types {
		change := &discoveryv3.DeltaDiscoveryResponse{TypeUrl: typeURL}
		for _, name := range t.Remove {
			if _, refused := after.Get(typeURL, name); !refused {
				change.RemovedResources = append(change.RemovedResources, name)
			}
		}
		for name := range t.Upsert {
			// Of a refused resource the last good version is in service.
			now, ok := after.Get(typeURL, name)
			if was, had := before.Get(typeURL, name); ok && !(had && was == now) {
				change.Resources = append(change.Resources, wireResource(now))
			}
		}
		rec.Changes = append(rec.Changes, change)
	}
	for _, r := range u.removable { // held resources are not in u.Types when they are released
		if _, serves := after.Get(r.typeURL, r.name); !serves {
			if _, listed := slices.BinarySearch(u.Types[r.typeURL].Remove, r.name); !listed {
				rec.Changes = append(rec.Changes, &discoveryv3.DeltaDiscoveryResponse{TypeUrl: r.typeURL, RemovedResources: []string{r.name}})
			}
		}
	}
	for _, r := range u.renumbered {
		if now, ok := after.Get(r.typeURL, r.name); ok {
			rec.Changes = append(rec.Changes, &discoveryv3.DeltaDiscoveryResponse{TypeUrl: r.typeURL, Resources: []*discoveryv3.Resource{wireResource(now)}})
		}
	}
	if m, ok := after.Get(ManifestType, manifestResource); ok && after.Manifest() != before.Manifest() {
		rec.Changes = append(rec.Changes, &discoveryv3.DeltaDiscoveryResponse{
			TypeUrl: ManifestType, Resources: []*discoveryv3.Resource{wireResource(m)},
		})
	}
	payload, err := rec.encode()
	if err != nil {
		return 0, err
	}
	if rec.Epoch > c.floor.Epoch {
		if err := c.writeFloor(rec.Epoch, rec.Revision, true); err != nil {
			return 0, err
		}
	}
	size := c.frames.n
	if err := c.frames.write(payload); err != nil {
		return c.frames.n - size, err
	}
	err = syncData(c.journal)
	if err == nil {
		err = c.writeFloor(rec.Epoch, rec.Revision, c.strict)
	}
	return c.frames.n - size, err
}

// rotate begins a new generation with a base file of its own.
func (c *cache) rotate(s *State) (int, error) {
	c.dropJournal()
	keep := c.loaded
	generation := c.generation + 1
	h := cacheHeader{Format: s.format(), Kind: "base", Group: c.group, Epoch: s.Epoch(), Revision: s.Revision(), Generation: generation}
	n, err := writeAtomically(c.basePath(generation), func(w io.Writer) (int, error) {
		return writeBase(w, h, s, c.aead)
	})
	if err != nil {
		return n, err
	}
	c.baseBytes = n
	if err := c.writeFloor(s.Epoch(), s.Revision(), true); err != nil {
		return n, err
	}
	if h.Format > c.format { // a reader of the older format would start from that generation, however old
		keep = generation
	}
	c.generation, c.loaded, c.format = generation, generation, h.Format
	c.prune(keep) // before the journal, which may need the space
	h.Kind = "journal"
	c.journal, err = os.OpenFile(c.journalPath(generation), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return n, err
	}
	if c.frames, err = newFrameWriter(c.journal, h, c.aead); err != nil {
		return n, err
	}
	if err := c.journal.Sync(); err != nil {
		return n, err
	}
	return n, atomicfile.SyncDir(c.dir)
}

func (c *cache) dropJournal() {
	if c.journal != nil {
		_ = c.journal.Close() // every record was synced
	}
	c.journal, c.frames = nil, nil
}

// prune removes all generations except the newest and the one before it.
func (c *cache) prune(keep uint64) {
	for _, g := range c.generations() {
		if g == c.generation || g == keep {
			continue
		}
		for _, path := range []string{c.basePath(g), c.journalPath(g)} {
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				c.log.Warn("cannot remove an old cached configuration", "file", path, "error", err)
			}
		}
	}
}

// writeAtomically writes a file atomically and durably, with mode 0600.
func writeAtomically(path string, write func(io.Writer) (int, error)) (n int, err error) {
	err = atomicfile.WriteFunc(path, 0o600, func(f *os.File) error {
		w := bufio.NewWriterSize(f, 1<<18)
		if n, err = write(w); err != nil {
			return err
		}
		return w.Flush()
	})
	return n, err
}
