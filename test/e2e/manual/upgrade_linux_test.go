//go:build production

package manual

import (
	"slices"
	"testing"

	"github.com/musterhq/muster/internal/release"
)

// TestUpgradePages sets up the production page with the last release, upgrades it, and goes back in both ways. It uses the
// host names of TestHosts_Production, and so needs a laboratory of its own.
func TestUpgradePages(t *testing.T) {
	l := newLab(t)
	l.setUpLastRelease()
	l.publish("a", "before")
	l.must("workstation", "systemd-run --unit load sh -c 'while curl -fsS -m 10 http://gw-1/probe; do sleep 0.1; done'")

	commands := (page{file: upgradePage}).commands(t)
	// followUpTo runs the page's commands before the first one in a section, or with a beginning.
	followUpTo := func(next string) {
		t.Helper()
		n := slices.IndexFunc(commands, rule{match: next}.applies)
		if n < 0 {
			t.Fatalf("%s has no further command for %q", upgradePage, next)
		}
		l.runOnHosts(upgradePage, commands[:n])
		commands = commands[n:]
	}

	t.Log("the upgrade")
	followUpTo("## Going back")
	l.untilAllRun(release.Current)
	l.publish("b", "upgraded")

	t.Log("the way back in place")
	followUpTo("### If the data needs " + release.Current.String())
	l.untilAllRun(release.Previous)
	l.publish("c", "reinstalled")

	t.Log("the way back through the backup")
	followUpTo("muster backup restore")
	// A reader is slow enough for a relay to try the empty cluster, whose CA it must refuse.
	l.until("a", `muster dp status -A 2>&1 | grep -E "at ($(awk '$2 ~ /^north-/ {print $1}' /etc/hosts | paste -sd '|')) was rejected .*bad certificate"`)
	l.copy("workstation", "before-upgrade.snap", "a", "before-upgrade.snap")
	l.runOnHosts(upgradePage, commands)
	l.untilAllRun(release.Previous)
	l.untilServed("before")
	l.publish("b", "after")
	l.must("workstation", "systemctl is-active load && systemctl stop load") // no request has failed
}

// setUpLastRelease follows the production page with the last release's package. Each host gets old.deb and new.deb, and
// the workstation a context with the admin's key.
func (l *lab) setUpLastRelease() {
	l.Helper()
	l.prepareProduction()
	for _, host := range []string{"a", "b", "c", "north-1", "north-2", "gw-1", "workstation"} {
		l.must(host, "rm -f muster_*.deb && cp /mnt/muster_*.deb new.deb && cp /mnt/last/*.deb old.deb && cp old.deb muster_old.deb")
	}
	commands := (page{file: productionPage}).commands(l.T)
	commands = slices.DeleteFunc(commands, func(c command) bool { return c.section == "## The first request" })
	for i := range commands {
		commands[i].output = nil // it is that of the newest release
	}
	l.runOnHosts(productionPage, commands)
	l.dataPlanes = []string{"gw-1"}
	l.copy("a", "/var/lib/muster/tls/ca.pem", "workstation", "ca.pem")
	l.must("workstation", "dpkg -i old.deb && echo "+l.printed["mst-"]+
		" | muster context set prod --addr https://a:7443,https://b:7443,https://c:7443 --ca-file ca.pem --api-key-file - && muster context use prod")
	l.until("workstation", "muster doctor | grep '3 of 3 voters'")
	l.must("workstation", "echo 'settings: {keep_escaped_slashes: true}' | muster apply -g shop --wait -") // the check's remedy
}

// untilAllRun waits until the servers, the relays and the gateway run a release.
func (l *lab) untilAllRun(at release.Number) {
	l.Helper()
	// The count has a label, because stderr can have notices about clients that were rejected earlier.
	count := "{ muster cluster peers && muster dp status -g shop; } | grep -cF " + at.String() + ".0"
	l.until("workstation", "n=$("+count+") && echo processes: $n", "...", "processes: 6")
}
