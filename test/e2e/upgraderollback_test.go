//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// On-call can roll back safely, and a group is emptied before its deletion, while the previous release leads.
func TestUpgrade_RollbackAndDeletionBesideThePreviousLeader(t *testing.T) {
	t.Parallel()
	d := &deployment{t: t, dir: t.TempDir()}
	u := &upgradeSite{deployment: d, previous: previousRelease(t)}
	u.servers = d.startServers(u.previous)
	const withKey = "consumers: [{username: ann, credentials: [{name: k, type: key-auth, config: {key: %s}}]}]"
	d.run("", "group", "create", "g")
	for _, file := range []string{fmt.Sprintf(withKey, "leaked"), fmt.Sprintf(withKey, "fresh"), "upstreams: [{id: bad, nodes: []}]"} {
		d.run(file, "apply", "-g", "g", "-")
	}
	current, previous := d.api.AdminAddrs[0], d.api.AdminAddrs[2]
	d.replace(u.servers[0], muster)
	u.lead(u.servers[2])
	refused := func(text string, args ...string) {
		t.Helper()
		if _, err := d.poll(append(args, "--yes", "--addr", previous)...); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s at a server of the previous release: %v", args, err)
		}
	}
	refused("cannot keep today's credentials", "rollback", "--to", "r1", "-g", "g")
	refused("would leave the data planes serving", "group", "delete", "g", "--force")

	d.await("the upgraded server responds", func() error {
		_, err := d.poll("group", "get", "g", "--addr", current)
		return err
	})
	d.run("", "rollback", "--to", "r1", "-g", "g", "--yes", "--addr", current) // with the previous command line
	if dump := d.run("", "dump", "-g", "g", "--reveal-secrets", "--addr", previous); !strings.Contains(dump, "fresh") || strings.Contains(dump, "bad") {
		t.Errorf("after the rollback:\n%s", dump)
	}
	_, err := d.currentCLI().CLI(t.Context(), fmt.Sprintf(withKey, "nested"), "apply", "-g", "g", "-", "--addr", current)
	d.check(err)
	_, err = d.poll("group", "delete", "g", "--force", "--yes", "--addr", current)
	d.check(err)
}
