package cmdline

import (
	"bufio"
	"fmt"
	"strings"
)

// Confirm asks before something is destroyed. On a terminal the user types the name of what is
// about to change; elsewhere --yes is required, so that scripts neither hang nor destroy by
// accident. action is for example "delete route/x"; try is the command that needs --yes.
func (a *App) Confirm(yes bool, action, name, try string) error {
	if yes {
		return nil
	}
	if !a.Env.StdinTTY {
		return &UsageError{
			Err: fmt.Errorf("will not %s without confirmation, and there is no terminal to prompt on", action),
			Try: try + " --yes",
		}
	}
	fmt.Fprintf(a.Env.Stderr, "About to %s. Type %q to continue: ", action, name)
	line, err := bufio.NewReader(a.Env.Stdin).ReadString('\n')
	if err != nil && line == "" {
		fmt.Fprintln(a.Env.Stderr)
		return Usagef("not confirmed; nothing was changed")
	}
	if strings.TrimSpace(line) != name {
		return Usagef("the input is not %q; nothing was changed", name)
	}
	return nil
}
