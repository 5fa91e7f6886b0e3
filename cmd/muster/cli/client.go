package cli

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/resource"
)

// client is a connection with the operations that the admin commands share.
type client struct {
	*cmdline.Conn
	// stale makes reads return what the responding server has, without a quorum.
	stale bool
	// warned are the warnings of the last transaction, which may have been the preview of the next.
	warned resource.Problems
}

// connect returns a client of the selected servers. The caller closes it.
func connect(a *cmdline.App) (*client, error) {
	conn, err := a.Connect()
	return &client{Conn: conn}, err
}

// connected returns a RunE that calls run with a client.
func connected(a *cmdline.App, run func(*cobra.Command, []string, *client) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		c, err := connect(a)
		if err != nil {
			return err
		}
		defer c.Close()
		return run(cmd, args, c)
	}
}

// each returns what get returns for each element.
func each[T, U any](all []T, get func(T) U) []U {
	out := make([]U, len(all))
	for i, one := range all {
		out[i] = get(one)
	}
	return out
}
