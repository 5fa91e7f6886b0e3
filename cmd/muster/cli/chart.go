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
)

func chartCommand(a *app) *cobra.Command {
	cmd := &cobra.Command{Use: "chart", Short: "Helper commands for the Helm chart, whose image has no shell", Hidden: true, Args: noArgs}
	cmd.AddCommand(&cobra.Command{
		Use:   "setup RELEASE",
		Short: "Fill the Secrets and create the groups of a release, given as JSON",
		Args:  exactArgs("RELEASE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			var release chart.Release
			if err := json.Unmarshal([]byte(args[0]), &release); err != nil {
				return usagef("RELEASE: %s", err)
			}
			secrets, err := chart.InCluster(net.JoinHostPort(a.env.getenv("KUBERNETES_SERVICE_HOST"), a.env.getenv("KUBERNETES_SERVICE_PORT")))
			if err != nil {
				return err
			}
			logger, err := a.newLogger("info", "json")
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
			files, dir := args[:len(args)-1], a.env.path(args[len(args)-1])
			for _, file := range files {
				err = errors.Join(err, copyInto(dir, a.env.path(file)))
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
