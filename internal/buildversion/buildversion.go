package buildversion

import (
	"regexp"
	"runtime/debug"
	"strings"

	"github.com/musterhq/muster/internal/release"
)

// tag is set by the linker for `make release VERSION=...`, and replaces the version that Go takes from git.
var tag string

// Read returns the program's version, and its commit if that is known.
func Read() (version, commit string) {
	version = development()
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return version, ""
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		version, commit = shortVersion(info.Main.Version)
	}
	if tag != "" {
		version = tag
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			commit = s.Value
		}
	}
	return version, commit
}

// untagged is the version that Go makes of a commit without a tag.
var untagged = regexp.MustCompile(`^v\d+\.\d+\.\d+-(?:.*\.)?\d{14}-([0-9a-f]{12})(\+dirty)?$`)

// development is the version of a build without a tag: a pre-release of the next release.
func development() string { return release.Current.String() + ".0-dev" }

// shortVersion returns a tag as it is. For a commit without one it returns the development version, with the
// commit's first digits as build metadata.
func shortVersion(module string) (version, commit string) {
	if m := untagged.FindStringSubmatch(module); m != nil {
		return development() + "+" + m[1][:7] + strings.ReplaceAll(m[2], "+", "."), m[1]
	}
	return module, ""
}
