package cli

import (
	"bufio"
	"fmt"
	"strings"
)

// confirm asks before something is destroyed. On a terminal the user types the name of what is
// about to change; elsewhere --yes is required, so that scripts neither hang nor destroy by
// accident. action is for example "delete route/x"; try is the command that needs --yes.
func (a *app) confirm(yes bool, action, name, try string) error {
	if yes {
		return nil
	}
	if !a.env.StdinTTY {
		return &usageError{
			err: fmt.Errorf("will not %s without confirmation, and there is no terminal to prompt on", action),
			try: try + " --yes",
		}
	}
	fmt.Fprintf(a.env.Stderr, "About to %s. Type %q to continue: ", action, name)
	line, err := bufio.NewReader(a.env.Stdin).ReadString('\n')
	if err != nil && line == "" {
		fmt.Fprintln(a.env.Stderr)
		return usagef("not confirmed; nothing was changed")
	}
	if strings.TrimSpace(line) != name {
		return usagef("the input is not %q; nothing was changed", name)
	}
	return nil
}
