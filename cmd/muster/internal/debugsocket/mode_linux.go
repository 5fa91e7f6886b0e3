package debugsocket

import "syscall"

// restrictMode makes the file of a socket that is not yet bound private from its start, whatever the umask.
func restrictMode(fd uintptr) {
	_ = syscall.Fchmod(int(fd), 0o600) // publish sets the mode again, and reports a failure
}
