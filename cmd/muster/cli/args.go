package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// noArgs refuses arguments, and suggests a subcommand for a misspelt one.
func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if cmd.HasSubCommands() {
		err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
		if cmd.SuggestionsMinimumDistance <= 0 {
			cmd.SuggestionsMinimumDistance = 2
		}
		try := cmd.CommandPath() + " --help"
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			err = fmt.Errorf("%w (did you mean %q?)", err, near[0])
		}
		return &usageError{err: err, try: try}
	}
	return &usageError{err: fmt.Errorf("unexpected argument %q", args[0]), try: cmd.CommandPath() + " --help"}
}

// exactArgs requires the named arguments.
func exactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return &usageError{err: fmt.Errorf("%s is missing", names[len(args)]), try: cmd.CommandPath() + " --help"}
		case len(args) > len(names):
			return &usageError{err: fmt.Errorf("unexpected argument %q", args[len(names)]), try: cmd.CommandPath() + " --help"}
		}
		return nil
	}
}

// labelsOf reads key=value pairs.
func labelsOf(pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, nil
	}
	labels := make(map[string]string, len(pairs))
	for _, p := range pairs {
		k, v, ok := strings.Cut(p, "=")
		if !ok || k == "" {
			return nil, usagef("selector %q is not of the form key=value", p)
		}
		labels[k] = v
	}
	return labels, nil
}
