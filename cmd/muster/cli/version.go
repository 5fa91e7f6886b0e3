package cli

import (
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/level"
)

// buildVersion is what `muster version` prints.
type buildVersion struct {
	Version  string `json:"version"`
	Commit   string `json:"commit"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// releaseVersion is set by the linker for `make release VERSION=...`, and replaces the version that Go takes from git.
var releaseVersion string

func readBuildVersion() buildVersion {
	v := buildVersion{Version: development(), Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if info.Main.Version != "" && info.Main.Version != "(devel)" {
		v.Version, v.Commit = shortVersion(info.Main.Version)
	}
	if releaseVersion != "" {
		v.Version = releaseVersion
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			v.Commit = s.Value
		}
	}
	return v
}

// untagged is the version that Go makes of a commit without a tag.
var untagged = regexp.MustCompile(`^v\d+\.\d+\.\d+-(?:.*\.)?\d{14}-([0-9a-f]{12})(\+dirty)?$`)

// development is the version of a build without a tag: a pre-release of the next release.
func development() string { return level.Newest.Release().Number + ".0-dev" }

// shortVersion returns a tag as it is. For a commit without one it returns the development version, with the
// commit's first digits as build metadata.
func shortVersion(module string) (version, commit string) {
	if m := untagged.FindStringSubmatch(module); m != nil {
		return development() + "+" + m[1][:7] + strings.ReplaceAll(m[2], "+", "."), m[1]
	}
	return module, ""
}

func (v buildVersion) String() string {
	return fmt.Sprintf("muster %s (%s, %s)", v.Version, v.Go, v.Platform)
}

func versionCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Example: "  muster version\n  muster version -o json",
		Args:    cmdline.NoArgs,
	}
	a.OutputFlag(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		v := readBuildVersion()
		return a.Print(v, func(t *cmdline.Table) {
			t.Text("%s", v)
			if v.Commit != "" {
				t.Text("commit %s", v.Commit)
			}
		})
	}
	return cmd
}
