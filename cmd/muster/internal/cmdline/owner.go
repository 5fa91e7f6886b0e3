package cmdline

import (
	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/owner"
)

// OwnerFlag adds --owner to a command that reads or changes owned objects.
func (a *App) OwnerFlag(cmd *cobra.Command, usage string) {
	cmd.Flags().Var((*ownerValue)(&a.Owner), "owner", usage)
}

// OwnerArgs returns what a suggested command needs to name the same owner, with a leading space.
func (a *App) OwnerArgs() string {
	if a.Owner == "" {
		return ""
	}
	return " --owner " + a.Owner
}

// ownerValue refuses an empty name, with which a sync would replace the objects that have no owner.
type ownerValue string

func (v *ownerValue) String() string { return string(*v) }
func (*ownerValue) Type() string     { return "string" }

func (v *ownerValue) Set(name string) error {
	*v = ownerValue(name)
	return owner.CheckName(name)
}
