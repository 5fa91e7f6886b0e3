package cmdline

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/internal/owner"
)

// OwnerFlag adds --owner to a command that reads or changes owned objects.
func (a *App) OwnerFlag(cmd *cobra.Command, usage string) {
	cmd.Flags().Var((*ownerValue)(&a.Owner), "owner", usage)
}

// StoredOwnerFlag is OwnerFlag for a command that only deletes or edits stored objects. It accepts any value that their label
// can have, because releases without owners stored values that are no owner's name. No grant can list such a value, so only
// editors of all groups can use it.
func (a *App) StoredOwnerFlag(cmd *cobra.Command, usage string) {
	cmd.Flags().Var(storedOwnerValue{(*ownerValue)(&a.Owner)}, "owner", usage)
}

// OwnerArgs returns what a suggested command needs to name the same owner, with a leading space.
func (a *App) OwnerArgs() string {
	if a.Owner == "" {
		return ""
	}
	return " --owner " + ShellQuote(a.Owner)
}

// ownerValue refuses an empty name, with which a sync would replace the objects that have no owner.
type ownerValue string

func (v *ownerValue) String() string { return string(*v) }
func (*ownerValue) Type() string     { return "string" }

func (v *ownerValue) Set(name string) error {
	*v = ownerValue(name)
	return owner.CheckName(name)
}

// storedOwnerValue refuses only an empty value.
type storedOwnerValue struct{ *ownerValue }

func (v storedOwnerValue) Set(value string) error {
	if value == "" {
		return errors.New("it is empty: give the value of the object's label " + owner.Label)
	}
	*v.ownerValue = ownerValue(value)
	return nil
}
