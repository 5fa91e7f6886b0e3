//go:build !linux

package debugsocket

// restrictMode does nothing, because only Linux takes the mode of a socket's file from the socket.
func restrictMode(uintptr) {}
