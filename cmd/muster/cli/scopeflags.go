package cli

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/apply"
	"github.com/musterhq/muster/resource"
)

// scopeFlags select the part of a group that a command sees. parse sets the scope.
type scopeFlags struct {
	apply.Scope
	selector, kindNames []string
}

func (s *scopeFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringSliceVar(&s.selector, "selector", nil, "consider only objects with these labels, such as team=a; the files' objects get them")
	cmd.Flags().StringSliceVar(&s.kindNames, "kind", nil, "consider only these kinds and what is nested in them, such as services,consumers")
	cmd.Flags().BoolVar(&s.TakeOver, "take-over", false, "replace objects of the files that exist without the labels of --selector")
}

func (s *scopeFlags) parse() error {
	var err error
	if s.Labels, err = cmdline.ParseSelector(s.selector); err != nil {
		return err
	}
	for _, pair := range s.selector {
		if name, value, _ := strings.Cut(pair, "="); s.Labels[name] != value {
			return cmdline.Usagef("--selector has two values for %s, but an object has only one", name)
		}
	}
	if s.TakeOver && len(s.Labels) == 0 {
		return cmdline.Usagef("--take-over needs --selector")
	}
	for _, name := range s.kindNames {
		kind, err := resource.ParseKind(name)
		if err != nil {
			return cmdline.Usagef("%v", err)
		}
		s.Kinds = append(s.Kinds, kind)
	}
	return nil
}
