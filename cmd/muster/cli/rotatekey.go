package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

func clusterRotateKeyCommand(a *cmdline.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate-at-rest-key [ID...]",
		Short: "Encrypt the servers' data directories with new keys",
		Long: `Encrypt the data directories of all servers, or of those given, with new keys. The servers
keep serving, and afterwards no file in their data directories needs an old key.

A server that generated its own key file replaces the key in it. If you supply the file with
at_rest_key_file, add the new key above the old one first, and remove the old one when this
command or "muster cluster status" says that it can be removed.`,
		Example:           "  muster cluster rotate-at-rest-key\n  muster cluster rotate-at-rest-key b",
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: completePeers(a),
	}
	a.OutputFlag(cmd)
	cmd.RunE = connected(a, func(cmd *cobra.Command, args []string, c *client) error {
		c.preferLed(cmd.Context())
		resp, err := c.Cluster.RotateAtRestKey(cmd.Context(), &musterv1.RotateAtRestKeyRequest{Ids: args})
		if err != nil {
			return err
		}
		var failed []string
		for _, one := range resp.GetServers() {
			if one.GetError() != "" || !rotated(one) {
				failed = append(failed, one.GetId())
			}
		}
		err = a.Print(resp, func(t *cmdline.Table) {
			for _, one := range resp.GetServers() {
				switch {
				case one.GetError() != "":
					t.Text("server/%s failed: %s", one.GetId(), one.GetError())
				case !rotated(one):
					t.Text("server/%s has no new key: add one above the old one in its at_rest_key_file", one.GetId())
				default:
					t.Text("server/%s uses the key %s", one.GetId(), describeKey(one.GetKey()))
				}
			}
		})
		if err == nil && len(failed) > 0 {
			ids := strings.Join(failed, " ")
			return &cmdline.Failure{Err: fmt.Errorf("the key was not rotated on: %s", ids), Code: cmdline.ExitConflict, Try: cmd.CommandPath() + " " + ids}
		}
		return err
	})
	return cmd
}

// rotated reports whether a server has a new key. One that was restarted with it already used it before.
func rotated(r *musterv1.AtRestKeyRotation) bool {
	return r.GetChanged() || r.GetKey().GetOldKeys() > 0
}

func describeKey(k *musterv1.AtRestKeyStatus) string {
	text := fmt.Sprintf("%.62s", k.GetPublicKey()) // a post-quantum key has about 2,000 characters
	switch old := cmdline.Plural(int(k.GetOldKeys()), "old key"); {
	case k.GetOldKeysNeeded():
		text += fmt.Sprintf("; %s still needed: run muster cluster rotate-at-rest-key", old)
	case k.GetOldKeys() > 0:
		text += fmt.Sprintf("; %s can be removed from the key file", old)
	}
	return text
}
