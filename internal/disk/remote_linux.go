package disk

import (
	"slices"

	"golang.org/x/sys/unix"
)

// Remote reports whether a directory is on a network or user-space file system. While that hangs, even a
// connection to a socket in the directory does.
func Remote(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && slices.Contains([]uint32{
		unix.FUSE_SUPER_MAGIC, unix.NFS_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.V9FS_MAGIC,
	}, uint32(fs.Type))
}
