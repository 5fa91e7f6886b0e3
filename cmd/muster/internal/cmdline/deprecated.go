package cmdline

import (
	"strings"

	"github.com/spf13/pflag"
)

// renamed lists how names began before, and how they begin now. The old names keep working.
var renamed = [][2]string{
	{"second-home", "fallback-store"},               // a command, and flags
	{"second_home", "fallback_store"},               // settings in a file
	{"MUSTER_SECOND_HOME", "MUSTER_FALLBACK_STORE"}, // environment variables
	{"disperse-after", "rebalance-after"},
	{"disperse_after", "rebalance_after"},
	{"MUSTER_DISPERSE_AFTER", "MUSTER_REBALANCE_AFTER"},
}

// NewName returns the new name of what has one, else name.
func NewName(name string) string {
	for _, r := range renamed {
		if rest, ok := strings.CutPrefix(name, r[0]); ok {
			return r[1] + rest
		}
	}
	return name
}

// WithOldNames returns an environment that finds a variable under its old name, too, when
// the new one is not set.
func (e Env) WithOldNames() Env {
	lookup := e.LookupEnv
	e.LookupEnv = func(key string) (string, bool) {
		v, ok := lookup(key)
		for _, r := range renamed {
			if rest, has := strings.CutPrefix(key, r[1]); !ok && has {
				return lookup(r[0] + rest)
			}
		}
		return v, ok
	}
	return e
}

// OldFlag adds a hidden flag that sets the flag name, so that the last of the two wins.
func OldFlag(fl *pflag.FlagSet, old, name string) {
	fl.Func(old, "", func(value string) error { return fl.Set(name, value) })
	_ = fl.MarkHidden(old)
}
