package daemon

import (
	"strconv"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/cmd/muster/internal/handover"
)

func gatewayReloadCommand(a *cmdline.App) *cobra.Command {
	return &cobra.Command{
		Use:   "reload PID",
		Short: "Restart a gateway on this host without losing a request",
		Long: `Send SIGUSR2 to a gateway, and wait for the outcome. The gateway starts the installed program
with its own arguments, so a new release and a changed settings file take effect. The new
process takes over the ports while the old one drains. If it cannot, the old one keeps serving,
and this command says why.

For the systemd unit, use systemctl reload muster-gateway.`,
		Example: `  muster gateway reload 4711`,
		Args:    cmdline.ExactArgs("PID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			pid, err := strconv.ParseInt(args[0], 10, 32)
			if err != nil || pid < 1 {
				return cmdline.Usagef("%q is not a process ID", args[0])
			}
			successor, err := handover.Restart(cmd.Context(), int(pid))
			if err != nil {
				return &cmdline.Failure{Err: err, Code: cmdline.ExitUnavailable}
			}
			a.Say("Process %d has taken over, and process %d drains.", successor, pid)
			return nil
		},
	}
}
