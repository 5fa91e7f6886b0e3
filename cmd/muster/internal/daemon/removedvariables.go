package daemon

import (
	"strings"

	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/manual"
)

// refuseRemovedVariable returns an error if the environment sets a variable under a name that 0.8 has removed. Unlike
// a flag or a key, it would otherwise be ignored. name is the current name, or empty.
func refuseRemovedVariable(env cmdline.Env, name string) error {
	for _, prefix := range []struct{ current, removed string }{
		{"MUSTER_SERVERS_", "MUSTER_RAFT_TLS_"},
		{"MUSTER_SERVERS", "MUSTER_UPSTREAM"},
		{"MUSTER_SERVERS", "MUSTER_JOIN"},
		{"MUSTER_FALLBACK_STORE", "MUSTER_SECOND_HOME"},
		{"MUSTER_REBALANCE_AFTER", "MUSTER_DISPERSE_AFTER"},
	} {
		rest, renamed := strings.CutPrefix(name, prefix.current)
		if !renamed {
			continue
		}
		if _, set := env.LookupEnv(prefix.removed + rest); set {
			return cmdline.Usagef("the variable %s was removed: unset it, and use %s; see %s", prefix.removed+rest, name, manual.URL("CHANGELOG.md#removed-names"))
		}
	}
	return nil
}
