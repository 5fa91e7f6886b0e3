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
		if near := suggestions(cmd, args[0]); len(near) > 0 {
			err = fmt.Errorf(`%w (did you mean "%s"?)`, err, strings.Join(near, `" or "`))
		}
		return &UsageError{Err: err, Try: cmd.CommandPath() + " --help"}
	}
	return &UsageError{Err: fmt.Errorf("unexpected argument %q", args[0]), Try: cmd.CommandPath() + " --help"}
}

// synonyms are words that users try for the same subcommand.
var synonyms = [][]string{
	{"list", "ls", "status"},
	{"show", "get", "describe", "inspect", "print"},
	{"create", "add", "new", "save"},
	{"delete", "remove", "rm", "revoke", "forget"},
}

// suggestions returns the commands below cmd that an unknown word may mean: those of that name one level
// further down, else a synonym, else a similar name.
func suggestions(cmd *cobra.Command, word string) (near []string) {
	for _, child := range cmd.Commands() {
		for _, below := range child.Commands() {
			if child.IsAvailableCommand() && below.IsAvailableCommand() && below.Name() == word {
				near = append(near, child.Name()+" "+word)
			}
		}
	}
	if len(near) > 0 {
		return near
	}
	for _, child := range cmd.Commands() {
		if child.IsAvailableCommand() && slices.ContainsFunc(synonyms, func(s []string) bool { return slices.Contains(s, word) && slices.Contains(s, child.Name()) }) {
			return []string{child.Name()}
		}
	}
	cmd.SuggestionsMinimumDistance = 2
	near = cmd.SuggestionsFor(word)
	return near[:min(len(near), 1)]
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
		if _, err := netip.ParseAddr(host); err == nil || (a != "" && !strings.Contains(a, ":")) {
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
