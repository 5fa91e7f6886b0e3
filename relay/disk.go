package relay

import (
	"cmp"
	"context"
	"time"

	"github.com/musterhq/muster/internal/disk"
	"github.com/musterhq/muster/internal/sleep"
)

// diskRetry is the wait before a file that could not be written is written again.
const diskRetry = 5 * time.Second

// disk returns a disk for the data directory: the keeper's, whose files are there too.
func (c Config) disk() *disk.Disk {
	if c.Disk != nil {
		return c.Disk
	}
	if c.Keeper != nil {
		return c.Keeper.Disk()
	}
	return disk.New(c.DataDir)
}

// saveFile runs write, which must save what is current when it runs. It returns only the first error of a
// series, so that repeated attempts do not fill the log.
func saveFile(f *disk.Files, write func() error) error {
	before, err := f.Err(), f.Do(write)
	if before != nil {
		return nil
	}
	return err
}

// repairDisk writes the list of groups and the revocations again while the disk lacks them, and a
// last time when ctx ends. The clients of the groups do the same for their files.
func (r *Relay) repairDisk(ctx context.Context) error {
	for live := true; live; {
		live = sleep.For(ctx, cmp.Or(max(r.cfg.Upstreaming.Retry, 0), diskRetry))
		if r.groups.file.Err() != nil {
			r.groups.save()
		}
		if r.control.revokedFile.Err() != nil {
			r.control.saveRevoked()
		}
	}
	return nil
}

// diskBehind reports whether the disk hangs, or lacks anything that the relay serves by.
func (r *Relay) diskBehind() bool { return len(r.groups.disk.Failing()) > 0 }
