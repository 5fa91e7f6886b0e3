package cli

import (
	"encoding/json"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/chart"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

func chartCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{Use: "chart", Short: "Helper commands for the Helm chart, whose image has no shell", Hidden: true, Args: cmdline.NoArgs}
	cmd.AddCommand(&cobra.Command{
		Use:   "setup RELEASE",
		Short: "Fill the Secrets and create the groups of a release, given as JSON",
		Args:  cmdline.ExactArgs("RELEASE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var release chart.Release
			if err := json.Unmarshal([]byte(args[0]), &release); err != nil {
				return cmdline.Usagef("RELEASE: %s", err)
			}
			secrets, err := chart.InCluster(net.JoinHostPort(a.Env.Getenv("KUBERNETES_SERVICE_HOST"), a.Env.Getenv("KUBERNETES_SERVICE_PORT")))
			if err != nil {
				return err
			}
			logger, err := a.NewLogger("info", "json")
			if err != nil {
				return err
			}
			return release.Setup(cmd.Context(), secrets, logger)
		},
	}, &cobra.Command{
		Use:   "copy FILE... DIR",
		Short: "Copy files, readable only by the current user",
		Args:  cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) (err error) {
			files, dir := args[:len(args)-1], a.Env.Path(args[len(args)-1])
			for _, file := range files {
				err = errors.Join(err, copyInto(dir, a.Env.Path(file)))
			}
			return err
		},
	})
	return cmd
}

func copyInto(dir, file string) error {
	from, err := os.Open(file)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(filepath.Join(dir, filepath.Base(file)))
	if err != nil {
		return err
	}
	if err = to.Chmod(0o700); err == nil {
		_, err = io.Copy(to, from)
	}
	return errors.Join(err, to.Close())
}
