package daemon

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/internal/node"
)

// LabelFlag adds --label, which sets the labels of a data plane.
func LabelFlag(fl *pflag.FlagSet, labels *map[string]string) {
	fl.Var((*nodeLabels)(labels), "label", "label of the data plane, by which steps of rollouts select it; may be repeated")
}

// nodeLabels is a flag value that accepts only valid labels.
type nodeLabels map[string]string

func (l *nodeLabels) pairs() (pairs []string) {
	for _, key := range slices.Sorted(maps.Keys(*l)) {
		pairs = append(pairs, key+"="+(*l)[key])
	}
	return pairs
}

func (l *nodeLabels) Set(s string) error {
	labels, err := node.ParseLabels(append(l.pairs(), strings.Split(s, ",")...))
	if err == nil {
		*l = labels
	}
	return err
}

func (l *nodeLabels) String() string { return strings.Join(l.pairs(), ",") }

func (*nodeLabels) Type() string { return "KEY=VALUE" }
