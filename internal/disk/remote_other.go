//go:build !linux

package disk

// Remote reports false on this system.
func Remote(string) bool { return false }
