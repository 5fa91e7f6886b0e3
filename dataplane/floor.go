package dataplane

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/musterhq/muster/internal/atomicfile"
)

// floorLen is the length of the floor file in bytes: less than a sector, which disks write
// atomically, so that it can be overwritten in place.
const floorLen = 128

// floorFile is the floor on disk. Earlier releases wrote it without a sum.
type floorFile struct {
	version
	Sum string `json:"sum,omitempty"`
}

func floorSum(v version) string {
	h := sha256.Sum256(fmt.Appendf(nil, "floor %d.%d", v.Epoch, v.Revision))
	return hex.EncodeToString(h[:8])
}

func (c *cache) readFloor() {
	b, err := os.ReadFile(c.path("floor"))
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		c.floor, err = parseFloor(b)
	}
	if err != nil {
		c.floorLost = true
		c.log.Error("cache floor refused", "file", c.path("floor"), "reason", err)
	}
}

// parseFloor parses a floor file. The checksum prevents a damaged one from becoming a floor that no
// server ever reaches.
func parseFloor(b []byte) (version, error) {
	var f floorFile
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(&f); err != nil {
		return version{}, err
	}
	if f.Sum != "" && f.Sum != floorSum(f.version) {
		return version{}, errChecksum
	}
	return f.version, nil
}

// writeFloor raises the floor, synced if durably is set. The first write of a process replaces the
// file, unless the disk is full; later ones overwrite it, which is cheaper.
func (c *cache) writeFloor(epoch, revision uint64, durably bool) error {
	next := version{Epoch: epoch, Revision: revision}
	if !c.floor.Less(next) {
		return nil
	}
	b, err := json.Marshal(floorFile{next, floorSum(next)})
	if err != nil {
		return err
	}
	b = append(b, bytes.Repeat([]byte(" "), max(0, floorLen-1-len(b)))...)
	b = append(b, '\n')
	if c.floorSlot == nil {
		if err = c.replaceFloor(b); err == nil {
			c.floor, c.floorLost = next, false
			return nil
		}
		// Overwriting works on a full disk.
		if had, statErr := os.Stat(c.path("floor")); statErr != nil || had.Size() != int64(len(b)) {
			return err
		}
		if c.floorSlot, err = os.OpenFile(c.path("floor"), os.O_WRONLY, 0); err != nil {
			return err
		}
	}
	if _, err = c.floorSlot.WriteAt(b, 0); err == nil && durably {
		err = syncData(c.floorSlot)
	}
	if err != nil {
		c.closeFloor()
		return err
	}
	c.floor, c.floorLost = next, false
	return nil
}

func (c *cache) replaceFloor(b []byte) error {
	if err := atomicfile.Write(c.path("floor"), b, 0o600); err != nil {
		return err
	}
	var err error
	c.floorSlot, err = os.OpenFile(c.path("floor"), os.O_WRONLY, 0)
	return err
}

// closeFloor makes the next floor replace the file.
func (c *cache) closeFloor() {
	if c.floorSlot != nil {
		_ = c.floorSlot.Close() // it was synced
		c.floorSlot = nil
	}
}

// discardFloor forgets the floor of another group, whose versions do not compare with those to come.
func (c *cache) discardFloor() {
	c.closeFloor()
	c.floor, c.floorLost = version{}, false
	if c.lock == nil {
		return // claimLate comes here again
	}
	if err := os.Remove(c.path("floor")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.log.Warn("cannot remove the cache floor", "file", c.path("floor"), "error", err)
	}
}
