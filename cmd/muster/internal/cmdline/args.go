package cmdline

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// NoArgs refuses arguments, and suggests a subcommand for a misspelt one.
func NoArgs(cmd *cobra.Command, args []string) error {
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
		return &UsageError{Err: err, Try: try}
	}
	return &UsageError{Err: fmt.Errorf("unexpected argument %q", args[0]), Try: cmd.CommandPath() + " --help"}
}

// ExactArgs requires the named arguments.
func ExactArgs(names ...string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return &UsageError{Err: fmt.Errorf("%s is missing", names[len(args)]), Try: cmd.CommandPath() + " --help"}
		case len(args) > len(names):
			return &UsageError{Err: fmt.Errorf("unexpected argument %q", args[len(names)]), Try: cmd.CommandPath() + " --help"}
		}
		return nil
	}
}

// ParseSelector reads key=value pairs.
func ParseSelector(pairs []string) (map[string]string, error) {
	if len(pairs) == 0 {
		return nil, nil
	}
	labels := make(map[string]string, len(pairs))
	for _, p := range pairs {
		k, v, ok := strings.Cut(p, "=")
		if !ok || k == "" {
			return nil, Usagef("selector %q is not of the form key=value", p)
		}
		labels[k] = v
	}
	return labels, nil
}

// WithPort adds port to the addresses that are only a host name or an IP address.
func WithPort(addresses []string, port string) []string {
	out := slices.Clone(addresses)
	for i, a := range out {
		host := strings.TrimSuffix(strings.TrimPrefix(a, "["), "]")
		if _, err := netip.ParseAddr(host); err == nil || a != "" && !strings.Contains(a, ":") {
			out[i] = net.JoinHostPort(host, port)
		}
	}
	return out
}

// The ports of an address in --servers that has none.
const (
	RaftPort = "7100"
	XDSPort  = "7943"
)
