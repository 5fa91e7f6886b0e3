package dataplane

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/testmode"
	"github.com/musterhq/muster/wire"
)

// testDisk is a cache directory with what its log said.
type testDisk struct {
	*testing.T
	dir string
	log bytes.Buffer
}

func newDisk(t *testing.T) *testDisk { return &testDisk{T: t, dir: t.TempDir()} }

func (d *testDisk) open(group string, key []byte) *cache {
	d.Helper()
	d.log.Reset()
	c, err := openCache(d.dir, group, key, slog.New(slog.NewTextHandler(&d.log, nil)))
	if err != nil {
		d.Fatal(err)
	}
	return c
}

// load opens the cache, loads and closes it.
func (d *testDisk) load(group string, key []byte) (*State, bool) {
	d.Helper()
	c := d.open(group, key)
	defer d.shut(c)
	return c.load()
}

func (d *testDisk) shut(c *cache) {
	d.Helper()
	if err := c.close(); err != nil {
		d.Error(err)
	}
}

// step writes a change from one state to the next.
func (d *testDisk) step(c *cache, from *State, revision uint64, entries ...string) *State {
	d.Helper()
	r := response(ClusterType, entries...)
	to := applyChange(from, r).at(1, revision)
	u := &Update{Types: map[string]TypeUpdate{ClusterType: {Upsert: map[string]*anypb.Any{}, Remove: r.GetRemovedResources()}}}
	for _, res := range r.GetResources() {
		u.Types[ClusterType].Upsert[res.GetName()] = res.GetResource()
	}
	if w := c.write(from, to, u); w.Err != nil {
		d.Fatal(w.Err)
	}
	return to
}

// history writes revisions 1 to n, which add r1 to rn, and begins a new generation
// at each of the given revisions.
func (d *testDisk) history(n int, rotate ...int) *State {
	d.Helper()
	c := d.open("g", nil)
	defer d.shut(c)
	s := emptyState()
	for i := 1; i <= n; i++ {
		if slices.Contains(rotate, i) {
			c.dropJournal()
		}
		s = d.step(c, s, uint64(i), fmt.Sprintf("r%d@1.%d.aaaaaaaa", i, i))
	}
	return s
}

func (d *testDisk) files(pattern string) []string {
	d.Helper()
	out, err := filepath.Glob(filepath.Join(d.dir, pattern))
	if err != nil {
		d.Fatal(err)
	}
	return out
}

// edit changes the bytes of a file.
func (d *testDisk) edit(path string, f func([]byte) []byte) {
	d.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		d.Fatal(err)
	}
	if err := os.WriteFile(path, f(b), 0o600); err != nil {
		d.Fatal(err)
	}
}

func sameState(a, b *State) bool {
	if a.Epoch() != b.Epoch() || a.Revision() != b.Revision() || !slices.Equal(a.Types(), b.Types()) {
		return false
	}
	for _, typeURL := range a.Types() {
		if a.types[typeURL].digest != b.types[typeURL].digest || a.Len(typeURL) != b.Len(typeURL) {
			return false
		}
		for r := range a.All(typeURL) {
			if other, ok := b.Get(typeURL, r.Name); !ok || !sameResource(r, other) {
				return false
			}
		}
	}
	return true
}

func TestCache_LoadsWhatWasWritten(t *testing.T) {
	d := newDisk(t)
	wrote := d.history(5, 3)
	got, ok := d.load("g", nil)
	if !ok || !sameState(got, wrote) {
		t.Errorf("loaded revision %d, wrote %d", got.Revision(), wrote.Revision())
	}
	if d.log.Len() > 0 {
		t.Errorf("the log says: %s", &d.log)
	}
}

func TestCache_JournalsRemovals(t *testing.T) {
	d := newDisk(t)
	c := d.open("g", nil)
	s := d.step(c, emptyState(), 1, "a@1", "b@1")
	s = d.step(c, s, 2, "-a", "c@1")
	d.shut(c)
	got, _ := d.load("g", nil)
	if !sameState(got, s) {
		t.Errorf("loaded %s", names(got, ClusterType))
	}
}

func TestCache_FilesAreReadableByOwnerOnly(t *testing.T) {
	d := newDisk(t)
	d.history(3)
	for _, path := range d.files("*") {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
	}
}

func TestCache_DamagedBaseFallsBackToPreviousGeneration(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"a flipped bit":      func(b []byte) []byte { b[len(b)/2] ^= 1; return b },
		"a truncated file":   func(b []byte) []byte { return b[:len(b)*2/3] },
		"an empty file":      func([]byte) []byte { return nil },
		"something else":     func([]byte) []byte { return []byte("something else altogether") },
		"the end is missing": func(b []byte) []byte { return b[:len(b)-60] },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			d.history(6, 4) // the second generation begins with revision 4
			bases := d.files("g.*.base")
			d.edit(bases[len(bases)-1], damage)
			got, ok := d.load("g", nil)
			if !ok || got.Revision() != 3 {
				t.Fatalf("loaded %v %v, want revision 3, where the generation before ends", got, ok)
			}
			want(t, "content", names(got, ClusterType), "r1@1.1.aaaaaaaa r2@1.2.aaaaaaaa r3@1.3.aaaaaaaa")
			if !strings.Contains(d.log.String(), "cached configuration refused") {
				t.Errorf("the log says: %s", &d.log)
			}
		})
	}
}

func TestCache_ReplaysJournalUpToDamage(t *testing.T) {
	d := newDisk(t)
	d.history(6)
	d.edit(d.files("g.*.journal")[0], func(b []byte) []byte { return b[:len(b)-3] })
	got, ok := d.load("g", nil)
	if !ok || got.Revision() != 5 {
		t.Fatalf("loaded %v, want revision 5", got)
	}
	if !strings.Contains(d.log.String(), "remaining cached changes refused") {
		t.Errorf("the log says: %s", &d.log)
	}
}

// A process may die, or a machine lose its power, at any byte that it writes.
func TestCache_TruncatedAnywhereLoadsSomeRevision(t *testing.T) {
	testmode.SkipIfShort(t)
	const last = 5
	d := newDisk(t)
	d.history(last, 3) // the second generation begins with revision 3
	bases, journals := d.files("g.*.base"), d.files("g.*.journal")
	kept := map[string][]byte{}
	for _, path := range append(slices.Clone(bases), journals...) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		kept[path] = b
	}
	check := func(what string, least, most uint64) {
		t.Helper()
		got, ok := d.load("g", nil)
		if !ok || got.Revision() < least || got.Revision() > most {
			t.Fatalf("%s: %v %v, want a revision from %d to %d", what, got, ok, least, most)
		}
		var all []string
		for r := uint64(1); r <= got.Revision(); r++ {
			all = append(all, fmt.Sprintf("r%d@1.%d.aaaaaaaa", r, r))
		}
		want(t, what, names(got, ClusterType), strings.Join(all, " "))
	}
	cut := func(path string, n int) { d.edit(path, func([]byte) []byte { return kept[path][:n] }) }
	newest := len(bases) - 1
	before := uint64(0)
	for n := range len(kept[journals[newest]]) + 1 {
		cut(journals[newest], n)
		check(fmt.Sprint("a journal of ", n, " bytes"), max(3, before), last)
		got, _ := d.load("g", nil)
		before = got.Revision() // more bytes, never less of them
	}
	check("all of it", last, last)
	for n := range len(kept[bases[newest]]) {
		cut(bases[newest], n)
		check(fmt.Sprint("a base of ", n, " bytes"), 2, 2)
	}
}

func TestCache_DetectsEveryChangedByte(t *testing.T) {
	testmode.SkipIfShort(t)
	d := newDisk(t)
	wrote := d.history(3)
	for _, path := range append(d.files("g.*.base"), d.files("g.*.journal")...) {
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for i := range whole {
			d.edit(path, func(b []byte) []byte { b[i] ^= 0x20; return b })
			if got, ok := d.load("g", nil); ok && sameState(got, wrote) {
				t.Errorf("byte %d of %s was changed and the state is the same", i, filepath.Base(path))
			} else if ok && got.Revision() > wrote.Revision() {
				t.Errorf("byte %d of %s: revision %d", i, filepath.Base(path), got.Revision())
			}
			d.edit(path, func([]byte) []byte { return whole })
		}
	}
}

func TestCache_RefusesFileOfAnotherGroup(t *testing.T) {
	d := newDisk(t)
	d.history(2)
	for _, path := range d.files("g.*") {
		if err := os.Rename(path, strings.Replace(path, "/g.", "/other.", 1)); err != nil {
			t.Fatal(err)
		}
	}
	if _, ok := d.load("other", nil); ok {
		t.Error("it was loaded")
	}
	if !strings.Contains(d.log.String(), "belongs to another group") {
		t.Errorf("the log says: %s", &d.log)
	}
}

func TestCache_RefusesOlderEpoch(t *testing.T) {
	d := newDisk(t)
	d.history(2)
	kept := map[string][]byte{}
	for _, path := range append(d.files("g.*.base"), d.files("g.*.journal")...) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		kept[path] = b
	}
	c := d.open("g", nil)
	s, _ := c.load()
	if w := c.write(s, s.at(2, 1), &Update{}); w.Err != nil {
		t.Fatal(w.Err)
	}
	d.shut(c)
	for _, path := range append(d.files("g.*.base"), d.files("g.*.journal")...) {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	for path, b := range kept {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c = d.open("g", nil)
	defer d.shut(c)
	if _, ok := c.load(); ok {
		t.Error("it was loaded")
	}
	if !strings.Contains(d.log.String(), "epoch is older") {
		t.Errorf("the log says: %s", &d.log)
	}
	if c.floor != wire.NewVersion(2, 1) {
		t.Errorf("the floor is %v", c.floor)
	}
}

func TestCache_EncryptedNeedsItsKey(t *testing.T) {
	key := []byte("a key that is long enough")
	d := newDisk(t)
	c := d.open("g", key)
	s := d.step(c, emptyState(), 1, "secret@v")
	s = d.step(c, s, 2, "secret@w")
	d.shut(c)
	for _, path := range append(d.files("g.*.base"), d.files("g.*.journal")...) {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if bytes.Contains(b, []byte("secret")) {
			t.Errorf("%s shows its content", filepath.Base(path))
		}
	}
	if got, ok := d.load("g", key); !ok || !sameState(got, s) {
		t.Error("it is not loaded with the key")
	}
	for name, other := range map[string][]byte{"without a key": nil, "with another key": []byte("another key that is long enough")} {
		if _, ok := d.load("g", other); ok {
			t.Errorf("it is loaded %s", name)
		}
	}
	plain := newDisk(t)
	plain.history(2)
	if _, ok := plain.load("g", key); ok {
		t.Error("a plain file is loaded although a key is configured")
	}
}

func TestCache_SealedFramesAreBoundToTheirFile(t *testing.T) {
	aead, err := cacheAEAD([]byte("a key that is long enough"))
	if err != nil {
		t.Fatal(err)
	}
	write := func(h cacheHeader, frames ...string) []byte {
		var b bytes.Buffer
		fw, err := newFrameWriter(&b, h, aead)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range frames {
			if err := fw.write([]byte(f)); err != nil {
				t.Fatal(err)
			}
		}
		return b.Bytes()
	}
	one := write(cacheHeader{Kind: "base", Group: "g", Generation: 1}, "x")
	two := write(cacheHeader{Kind: "base", Group: "g", Generation: 2}, "y")
	head := len(write(cacheHeader{Kind: "base", Group: "g", Generation: 1}))
	mixed := append(slices.Clone(two[:head]), one[head:]...)
	fr, _, err := newFrameReader(bytes.NewReader(mixed), "g", aead)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fr.read(); !errors.Is(err, errWrongKey) {
		t.Errorf("a frame of another file is read: %v", err)
	}
}

func TestCache_NewGenerationsReplaceOldOnes(t *testing.T) {
	d := newDisk(t)
	c := d.open("g", nil)
	s := emptyState()
	big := strings.Repeat("x", 300<<10)
	for i := 1; i <= 20; i++ {
		s = d.step(c, s, uint64(i), fmt.Sprintf("r@1.%d.%s", i, big))
	}
	d.shut(c)
	if n := len(d.files("g.*.base")); n != 2 {
		t.Errorf("%d generations are kept, want the newest and the one before", n)
	}
	total := int64(0)
	for _, path := range d.files("g.*.journal") {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		total += info.Size()
	}
	if total > 5<<20 {
		t.Errorf("the journals have %d bytes", total)
	}
	if got, ok := d.load("g", nil); !ok || !sameState(got, s) {
		t.Error("the newest state is not loaded")
	}
}

func TestOpenCache_RemovesTemporaryFiles(t *testing.T) {
	d := newDisk(t)
	if err := os.WriteFile(filepath.Join(d.dir, "g.7.base.tmp123"), []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	d.shut(d.open("g", nil))
	if left := d.files("*.tmp*"); len(left) > 0 {
		t.Errorf("left: %v", left)
	}
}

func TestCache_GroupsShareADirectory(t *testing.T) {
	d := newDisk(t)
	for i, group := range []string{"g", "g.1", "../g", "g/h", "g*"} {
		c := d.open(group, nil)
		d.step(c, emptyState(), uint64(i+1), "a@1")
		d.shut(c)
	}
	for i, group := range []string{"g", "g.1", "../g", "g/h", "g*"} {
		got, ok := d.load(group, nil)
		if !ok || got.Revision() != uint64(i+1) {
			t.Errorf("group %q: %v", group, got)
		}
	}
	if entries, err := os.ReadDir(filepath.Dir(d.dir)); err != nil || len(entries) != 1 {
		t.Errorf("beside the directory: %v %v", entries, err)
	}
}

func TestCache_LongGroupName(t *testing.T) {
	d := newDisk(t)
	for i, end := range []string{"甲", "乙"} {
		group := strings.Repeat("网", 41) + end // 126 bytes, three times as many when escaped
		c := d.open(group, nil)
		d.step(c, emptyState(), uint64(i+1), "a@1.1.aaaaaaaa")
		d.shut(c)
		if s, ok := d.load(group, nil); !ok || s.Revision() != uint64(i+1) {
			t.Errorf("loaded %v; the log says %s", s, &d.log)
		}
	}
}

func TestCache_FailedWriteStartsANewGeneration(t *testing.T) {
	d := newDisk(t)
	c := d.open("g", nil)
	s := d.step(c, emptyState(), 1, "a@1")
	if err := c.journal.Close(); err != nil { // the disk goes away
		t.Fatal(err)
	}
	next := applyChange(s, response(ClusterType, "b@1")).at(1, 2)
	u := &Update{Types: map[string]TypeUpdate{ClusterType: {Upsert: map[string]*anypb.Any{"b": {}}}}}
	if w := c.write(s, next, u); w.Err == nil {
		t.Fatal("the write succeeded")
	}
	s = d.step(c, next, 3, "c@1")
	d.shut(c)
	if got, ok := d.load("g", nil); !ok || !sameState(got, s) {
		t.Error("what was written after the failure is not loaded")
	}
}

// writeSnapshot writes a state as a base file of the cache, encrypted if there is a key.
func writeSnapshot(w io.Writer, group string, s *State, key []byte) error {
	aead, err := cacheAEAD(key)
	if err != nil {
		return err
	}
	_, err = writeBase(w, cacheHeader{Kind: "base", Group: group, Epoch: s.epoch, Revision: s.revision}, s, aead)
	return err
}

func readSnapshot(r io.Reader, group string, key []byte) (*State, error) {
	aead, err := cacheAEAD(key)
	if err != nil {
		return nil, err
	}
	s, _, err := readBase(r, group, aead)
	return s, err
}

func TestWriteSnapshot_ReadSnapshot(t *testing.T) {
	s := stateOf(2, 7, "a@1", "b@2")
	for _, key := range []string{"", "a key that is long enough"} {
		var b bytes.Buffer
		if err := writeSnapshot(&b, "g", s, []byte(key)); err != nil {
			t.Fatal(err)
		}
		got, err := readSnapshot(bytes.NewReader(b.Bytes()), "g", []byte(key))
		if err != nil || !sameState(got, s) {
			t.Errorf("key %q: %v", key, err)
		}
		if _, err := readSnapshot(bytes.NewReader(b.Bytes()), "h", []byte(key)); !errors.Is(err, errForeignGroup) {
			t.Errorf("key %q, another group: %v", key, err)
		}
		if _, err := readSnapshot(bytes.NewReader(b.Bytes()[:b.Len()-1]), "g", []byte(key)); !errors.Is(err, errTruncated) {
			t.Errorf("key %q, truncated: %v", key, err)
		}
	}
}

func FuzzReadSnapshot(f *testing.F) {
	var b bytes.Buffer
	if err := writeSnapshot(&b, "g", stateOf(2, 7, "a@1", "b@2"), nil); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add([]byte(cacheMagic))
	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := readSnapshot(bytes.NewReader(data), "g", nil)
		if (s == nil) == (err == nil) {
			t.Fatalf("%v %v", s, err)
		}
	})
}

func FuzzDecodeRecord(f *testing.F) {
	b, err := cacheRecord{Epoch: 1, Revision: 2, Changes: []*discoveryv3.DeltaDiscoveryResponse{response(ClusterType, "a@1", "-b")}}.encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, data []byte) {
		rec, err := decodeRecord(data)
		if err != nil {
			return
		}
		again, err := rec.encode()
		if err != nil {
			t.Fatal(err)
		}
		second, err := decodeRecord(again)
		if err != nil || second.Epoch != rec.Epoch || second.Revision != rec.Revision || len(second.Changes) != len(rec.Changes) {
			t.Fatalf("%v: %v then %v", err, rec, second)
		}
	})
}

func BenchmarkColdStart(b *testing.B) {
	s := emptyState()
	for i := range 10_000 {
		s = s.with(ClusterType, []*Resource{{
			Name: fmt.Sprintf("service/%d", i), Version: fmt.Sprintf("1.%d.aaaaaaaa", i),
			Body: &anypb.Any{TypeUrl: ClusterType, Value: bytes.Repeat([]byte{byte(i)}, 300)},
		}}, nil)
	}
	var buf bytes.Buffer
	if err := writeSnapshot(&buf, "g", s, nil); err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if _, err := readSnapshot(bytes.NewReader(buf.Bytes()), "g", nil); err != nil {
			b.Fatal(err)
		}
	}
}

func TestFloor_RefusesDamage(t *testing.T) {
	whole, err := json.Marshal(floorFile{wire.NewVersion(1, 280), floorSum(wire.NewVersion(1, 280))})
	if err != nil {
		t.Fatal(err)
	}
	if v, err := parseFloor(whole); err != nil || v != wire.NewVersion(1, 280) {
		t.Fatalf("%s is read as %v, %v", whole, v, err)
	}
	if v, err := parseFloor([]byte(`{"epoch":3,"revision":57}`)); err != nil || v != wire.NewVersion(3, 57) {
		t.Errorf("one of an earlier release is read as %v, %v", v, err)
	}
	for at := range whole {
		for bit := range 8 {
			b := slices.Clone(whole)
			b[at] ^= 1 << bit
			if v, err := parseFloor(b); err == nil && v != wire.NewVersion(1, 280) {
				t.Errorf("%s is read as %v", b, v)
			}
		}
	}
}

// openCache claims a cache as a client does at its start.
func openCache(dir, group string, key []byte, log *slog.Logger) (*cache, error) {
	c, err := newCache(dir, group, key, log)
	if err != nil {
		return nil, err
	}
	if err := c.claim(); errors.Is(err, ErrCacheInUse) {
		return nil, err
	}
	return c, nil
}

func TestCache_KeepsANewerStateThatTheClientHasNotRead(t *testing.T) {
	d := newDisk(t)
	d.history(5)
	cfg := Config{CacheDir: d.dir, Group: "g"}
	c := &Client{cfg: cfg, log: slog.New(slog.DiscardHandler), disk: disk.New(d.dir)}
	if err := c.useCache(); err != nil {
		t.Fatal(err)
	}
	c.cache.check = nil
	c.cache.unread.Store(true)
	c.writes++
	c.write(nil, emptyState().at(1, 3), nil)
	if s, ok := d.loadUnlocked(); !ok || s.Revision() != 5 || c.floor.Revision != 5 || c.Status().Unsaved == nil {
		t.Errorf("after an older state: floor %s, unsaved: %v", c.floor, c.Status().Unsaved)
	}
	c.writes++
	c.write(nil, emptyState().at(1, 6), nil)
	if s, ok := d.loadUnlocked(); !ok || s.Revision() != 6 || len(c.cache.generations()) != 2 {
		t.Errorf("after a newer state: generations %v, unsaved: %v", c.cache.generations(), c.Status().Unsaved)
	}
	c.closeCache()
}

// loadUnlocked loads a cache that is in use.
func (d *testDisk) loadUnlocked() (*State, bool) {
	return (&cache{dir: d.dir, prefix: "g", group: "g", log: slog.New(slog.DiscardHandler)}).load()
}

func TestCache_DiscardsTheFloorOfAnEarlierGroup(t *testing.T) {
	d := newDisk(t)
	d.history(5)
	c := d.open("g", nil)
	c.check = func(*State) error { return errEarlierGroup }
	if _, ok := c.load(); ok || c.floor != (version{}) {
		t.Errorf("loaded: %t, floor %s", ok, c.floor)
	}
	d.step(c, emptyState(), 1)
	d.shut(c)
	c = d.open("g", nil)
	defer d.shut(c)
	if s, ok := c.load(); !ok || s.Revision() != 1 || c.floor.Revision != 1 {
		t.Errorf("after a restart, loaded: %t, floor %s", ok, c.floor)
	}
}
