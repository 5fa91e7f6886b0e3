package cli

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/buildversion"
)

// buildVersion is what `muster version` prints.
type buildVersion struct {
	Version  string `json:"version"`
	Commit   string `json:"commit"`
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func readBuildVersion() buildVersion {
	version, commit := buildversion.Read()
	return buildVersion{Version: version, Commit: commit, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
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
