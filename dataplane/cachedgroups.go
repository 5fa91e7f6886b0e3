package dataplane

import (
	"net/url"
	"os"
	"strings"
	"time"
)

// LastCachedGroup returns the Config.Group of the configuration that was written last to a CacheDir; empty
// if there is none. It is for a data plane that takes its group from a certificate, and has lost that.
func LastCachedGroup(dir string) (group string) {
	entries, _ := os.ReadDir(dir) // what cannot be read cannot be served
	var last time.Time
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".base") && !strings.HasSuffix(e.Name(), ".journal") {
			continue
		}
		prefix, _, _ := strings.Cut(e.Name(), ".")
		name, err := url.PathUnescape(prefix)
		if err != nil || fileName(name) != prefix {
			continue
		}
		if info, err := e.Info(); err == nil && info.ModTime().After(last) {
			group, last = name, info.ModTime()
		}
	}
	return group
}
