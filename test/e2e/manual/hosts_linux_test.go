//go:build production

package manual

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// lab is a reader with root on the hosts of lab/enter, in which make production runs these tests.
type lab struct {
	*testing.T
	// printed has the secrets that the pages abbreviate, by their prefix.
	printed map[string]string
	// dataPlanes are the hosts that serve the group shop.
	dataPlanes []string
}

// crashUnits ends muster's processes on a host without notice, and keeps systemd from restarting them.
const crashUnits = "systemctl kill --signal KILL 'muster*'; systemctl stop 'muster*'"

var secret = regexp.MustCompile(`\b(age1|mjt-|mst-)[\w-]{20,}`)

func newLab(t *testing.T) *lab {
	t.Helper()
	if _, err := exec.LookPath("on"); err != nil {
		t.Fatal("there is no laboratory: run this test with make production")
	}
	return &lab{T: t, printed: map[string]string{}}
}

// try runs a command on a host and returns what it printed.
func (l *lab) try(host, text string) (string, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.Context()), 3*time.Minute) // cleanups use it too
	defer cancel()
	cmd := exec.CommandContext(ctx, "on", host, text)
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (l *lab) must(host, text string) string {
	l.Helper()
	out, err := l.try(host, text)
	if err != nil {
		l.fail(host, text, out, err)
	}
	return strings.TrimSpace(out)
}

func (l *lab) fail(host, text, out string, err error) {
	l.Helper()
	journal, _ := l.try(host, "journalctl --lines 15 --unit 'muster*'")
	l.Fatalf("on %s: %s: %v\n%s\n%s", host, text, err, out, journal)
}

// refused runs a command that must fail with a message.
func (l *lab) refused(host, text, message string) {
	l.Helper()
	if out, err := l.try(host, text); err == nil || !strings.Contains(out, message) {
		l.Errorf("on %s: %s: %v, want a failure with %q\n%s", host, text, err, message, out)
	}
}

// until repeats a command until it succeeds, and prints the lines of want if there are any.
func (l *lab) until(host, text string, want ...string) {
	l.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(500 * time.Millisecond) {
		out, err := l.try(host, text)
		if err == nil && (command{output: want}).shows(out) {
			return
		}
		if time.Now().After(deadline) {
			l.fail(host, text, out+"\nwant:\n"+strings.Join(want, "\n"), err)
		}
	}
}

// prepare boots a host with the package and Envoy, behind a firewall that admits only some TCP ports.
func (l *lab) prepare(host, ports string) {
	l.Helper()
	l.must(host, "cp /mnt/muster_*.deb . && ln -s /mnt/envoy /usr/local/bin/envoy")
	rules := fmt.Sprintf("table inet lab { chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; tcp dport {%s} accept; }; }", ports)
	if out, err := exec.CommandContext(l.Context(), "ip", "netns", "exec", host, "nft", rules).CombinedOutput(); err != nil {
		l.Fatalf("firewall of %s: %v: %s", host, err, out)
	}
	l.Cleanup(func() { _, _ = l.try(host, crashUnits) }) // leaves the CPU to the next test
}

// followOnHosts runs the commands of a page that name their hosts, and returns how many there are.
func (l *lab) followOnHosts(file string) int {
	l.Helper()
	return l.runOnHosts(file, (page{file: file}).commands(l.T))
}

func (l *lab) runOnHosts(file string, commands []command) (n int) {
	l.Helper()
	for _, c := range commands {
		text := c.text
		for prefix, value := range l.printed {
			text = strings.ReplaceAll(text, prefix+"...", value)
		}
		for _, host := range c.hosts() {
			if slices.ContainsFunc([]string{"muster doctor", "muster cluster peers", "muster dp status"}, func(s string) bool { return strings.HasPrefix(text, s) }) {
				l.until(host, text, c.output...) // they show a state that takes some seconds to settle
				continue
			}
			out := l.must(host, text)
			if !c.shows(out) {
				l.Fatalf("on %s: %s printed\n%s\nbut %s shows\n%s", host, c.text, out, file, strings.Join(c.output, "\n"))
			}
			for _, m := range secret.FindAllStringSubmatch(out, -1) {
				if strings.Contains(text, "api-key create") {
					m[1] = "tenant"
				}
				l.printed[m[1]] = m[0]
			}
		}
		n += min(len(c.hosts()), 1)
	}
	return n
}

// portsOf returns the ports that the production page says to open on the hosts whose row begins with a name.
func portsOf(t *testing.T, host string) string {
	t.Helper()
	row := regexp.MustCompile("(?m)^\\| `" + host + "`.*\\| (.*) \\|$").FindStringSubmatch(read(t, productionPage))
	if row == nil {
		t.Fatalf("the table of hosts has no row for %s", host)
	}
	return strings.Join(regexp.MustCompile(`\d+`).FindAllString(row[1], -1), ", ")
}

// untilServed waits until every data plane responds to the probe with a body.
func (l *lab) untilServed(body string) {
	l.Helper()
	for _, host := range l.dataPlanes {
		l.until("workstation", "curl -fsS -m 5 http://"+host+"/probe", body)
	}
}

// publish makes the data planes respond with a body, by the tenant's key and a server.
func (l *lab) publish(server, body string) {
	l.Helper()
	l.until("workstation", fmt.Sprintf(`echo 'routes: [{name: probe, uris: [/probe], plugins: {mocking: {response_example: %s}}}]' |
		MUSTER_API_KEY=%s muster apply --addr https://%s:7443 --ca-file ca.pem -g shop -f -`, body, l.printed["tenant"], server))
	l.untilServed(body)
}

// copy copies a file between two hosts.
func (l *lab) copy(from, file, to, as string) {
	l.Helper()
	script := `set -o pipefail; on "$0" "cat $1" | on "$2" "cat >$3"`
	if out, err := exec.CommandContext(l.Context(), "bash", "-c", script, from, file, to, as).CombinedOutput(); err != nil {
		l.Fatalf("copy %s from %s to %s: %v: %s", file, from, to, err, out)
	}
}

// prepareProduction boots the hosts of the production page.
func (l *lab) prepareProduction() {
	l.Helper()
	for host, like := range map[string]string{"a": "a", "b": "a", "c": "a", "north-1": "north-1", "north-2": "north-1", "gw-1": "gw-1"} {
		l.prepare(host, portsOf(l.T, like))
	}
	l.must("workstation", "dpkg -i /mnt/muster_*.deb")
}

// followProduction follows the production page on the hosts of prepareProduction, and gives the workstation the CA.
// daemon is what gw-1 runs: "gateway" as printed, or "agent" as the page says for Envoy.
func (l *lab) followProduction(daemon string) {
	l.Helper()
	commands := (page{file: productionPage}).commands(l.T)
	for i, c := range commands {
		commands[i].text = strings.Replace(c.text, "muster setup gateway", "muster setup "+daemon, 1)
		if commands[i].text != c.text && daemon == "agent" {
			commands[i].output[0] = "Wrote /etc/muster-agent/agent.yaml."
		}
	}
	l.dataPlanes = []string{"gw-1"}
	if n := l.runOnHosts(productionPage, commands); n != len(commands) {
		l.Errorf("%s has %d commands, of which only %d name their hosts", productionPage, len(commands), n)
	}
	l.until("a", "! muster doctor | grep -E '^(WARN|FAIL)'")
	l.copy("a", "/var/lib/muster/tls/ca.pem", "workstation", "ca.pem")
}

// addDataPlane sets up a further host as a "gateway" or an "agent", with the command that is printed beside its token.
func (l *lab) addDataPlane(host, daemon, tokenFlags string) {
	l.Helper()
	l.prepare(host, portsOf(l.T, "gw-1"))
	printed := strings.Split(l.must("a", "muster join-token create --for data-plane -g shop "+tokenFlags), "\n")
	setup := strings.NewReplacer("setup gateway", "setup "+daemon, "TOKEN", printed[len(printed)-1]).Replace(printed[len(printed)-2])
	l.must(host, "dpkg -i muster_*.deb && "+setup)
	l.dataPlanes = append(l.dataPlanes, host)
}

// followHTTPS obtains certificates as the HTTPS page says, from Pebble on the workstation, and removes them again.
func (l *lab) followHTTPS() {
	l.Helper()
	const caFile = "/etc/muster/pebble.pem"
	l.must("workstation", `systemd-run --unit pebble --same-dir /mnt/run-pebble /mnt workstation $(awk '$2 == "gw-1" {print $1}' /etc/hosts)`)
	l.until("workstation", "test -s root.pem")
	for _, host := range []string{"a", "b", "c"} {
		l.copy("workstation", "pebble.pem", host, caFile)
		l.must(host, "chmod 0644 "+caFile)
	}
	l.runOnHosts(httpsPage, acmeSetup(l.T, "workstation", caFile))
	for _, host := range l.dataPlanes {
		l.until("workstation", "curl -fsS --cacert root.pem --connect-to ::"+host+": https://www.example.com/hello", "hello")
	}
	l.must("a", "muster delete ssl/site -g shop --yes && muster acme forget le --yes")
	l.must("workstation", "systemctl stop pebble")
}

func TestHosts_Production(t *testing.T) {
	setUp := slices.DeleteFunc((page{file: productionPage}).commands(t), func(c command) bool { return c.section == "## The first request" })
	if len(setUp) > 12 {
		t.Errorf("%s takes %d commands to set up and check the hosts, want at most 12", productionPage, len(setUp))
	}
	l := newLab(t)
	l.prepareProduction()
	l.prepare("d", portsOf(t, "a"))
	l.followProduction("gateway")
	l.addDataPlane("gw-2", "agent", "--servers north-1,north-2")
	l.until("a", "test $(muster dp status -g shop | grep -c '^gw-. .*SYNCED.*north') = 2")
	l.until("a", "test $(muster dp status -g shop | grep -c '^north-. *CONNECTED') = 2")
	l.must("workstation", "curl -fsS http://gw-1:9902/readyz && curl -fsS http://gw-2:9902/readyz")
	l.must("workstation", "curl -fsSL --cacert ca.pem https://b:7443/ | grep -i '<html'")
	l.publish("c", "first")
	l.refused("workstation", "MUSTER_API_KEY="+l.printed["tenant"]+" muster group create other --addr https://a:7443 --ca-file ca.pem", "shop-team")
	for _, host := range []string{"a", "b", "north-1", "gw-1", "gw-2"} {
		l.must(host, "! { journalctl --unit 'muster*'; cat /etc/muster*/*; } | grep -E 'm[sj]t-[[:alnum:]_-]{20}' && ! find /etc/muster* -type f -perm /077 | grep .")
	}

	t.Log("the servers obtain certificates")
	l.followHTTPS()

	t.Log("repeating a command changes nothing, and other settings are refused")
	const pid = "systemctl show --property MainPID muster"
	before := l.must("a", pid)
	l.must("a", "muster setup server --bootstrap --secrets-file /etc/muster/secrets.yaml --backup-store /var/lib/muster/backups --backup-recipient "+l.printed["age1"])
	l.refused("a", "muster setup server --bootstrap", "edit /etc/muster/server.yaml")
	if after := l.must("a", pid); after != before {
		t.Errorf("the server was restarted: %s, then %s", before, after)
	}
	l.must("a", "! grep bootstrap /etc/muster/server.yaml && systemctl restart muster && systemctl is-enabled muster")
	l.until("a", "muster group list")

	t.Log("a lost server is replaced")
	l.must("a", "systemctl stop muster")
	l.followOnHosts("docs/operate/servers.md")
	l.publish("d", "second")

	t.Log("all servers are lost, and a scheduled backup is restored on a new one")
	l.must("d", "echo 'backup_interval: 10s' >>/etc/muster/server.yaml && systemctl restart muster && touch published")
	l.until("d", `cp "$(find /var/lib/muster/backups -name '*.snap' -newer published | head -1)" muster.snap`)
	for _, host := range []string{"b", "c", "d"} {
		l.must(host, "systemctl stop muster && rm -r /var/lib/muster")
	}
	l.untilServed("second")
	l.copy("workstation", "backup.key", "d", "backup.key")
	l.must("d", "chmod 0600 backup.key && age-keygen -y backup.key >backup.pub")
	for _, c := range (page{file: "docs/operate/backup.md"}).commands(t) {
		if c.section != "## Restoring on new servers" {
			continue
		}
		if strings.HasPrefix(c.text, "muster ca retire") {
			l.until("d", c.text)
		} else if _, join, ok := strings.Cut(l.must("d", c.text), "more servers:\n"); ok {
			l.printed["join"] = join
		}
		if strings.HasPrefix(c.text, "muster dp status") {
			l.until("d", "test $("+c.text+" | grep -c ' gw-. .*SYNCED') = 2")
			l.must("b", l.printed["join"])
			l.must("c", l.printed["join"])
			l.until("d", "muster doctor | grep '3 of 3 voters'")
		}
	}
	l.publish("b", "third")
	l.until("workstation", "MUSTER_API_KEY="+l.printed["mst-"]+" muster doctor --addr https://c:7443 --ca-file ca.pem | grep '^OK *api-keys'")
}

func TestHosts_AFailedSetupSaysWhyAndCanBeRepeated(t *testing.T) {
	l := newLab(t)
	l.prepare("single", portsOf(t, "a"))
	l.prepare("edge", "80")
	l.refused("edge", "dpkg-deb -x muster_*.deb x && x/usr/bin/muster setup gateway --join-token mjt-"+strings.Repeat("A", 67), "Debian package")
	l.must("single", "dpkg -i muster_*.deb")
	l.must("edge", "dpkg -i muster_*.deb")
	l.refused("single", "runuser -u nobody -- muster setup server --bootstrap", "as root")
	l.refused("single", "muster setup server --bootstrap --servers single,edge", "each server would create its own CA")
	l.must("single", "! systemctl is-enabled muster && muster setup server --bootstrap && muster group create shop")
	token := func(flags string) string {
		return l.must("single", "muster join-token create --for data-plane -g shop "+flags+" 2>/dev/null")
	}
	l.refused("edge", "muster setup agent --envoy missing --join-token "+token(""), "installing Envoy")
	l.refused("edge", "sleep 2; muster setup gateway --join-token "+token("--ttl 1s"), "expired")
	l.must("edge", "touch /etc/default/muster-agent")
	l.refused("edge", "muster setup agent --join-token "+token(""), "would take precedence")
	l.refused("edge", "muster setup gateway --http-addr 192.0.2.1:80 --join-token "+token(""), "cannot assign requested address")
	l.must("edge", "MUSTER_JOIN_TOKEN="+token("")+" muster setup gateway --http-addr :80")
	l.must("single", "curl -s -o /dev/null -w '%{http_code}' http://edge/ | grep 404")
}

func TestHosts_TheGatewayReloads(t *testing.T) {
	l := newLab(t)
	l.prepare("reloads", "1")
	on := func(text string) string { t.Helper(); return l.must("reloads", text) }
	const (
		reload  = "systemctl reload muster-gateway"
		mainPID = "systemctl show --property MainPID --value muster-gateway"
		serves  = `curl -fsS http://shop.test/ --resolve shop.test:80:127.0.0.1 -fsSk https://shop.test/ --resolve shop.test:443:127.0.0.1`
		follows = `curl -fsS 127.0.0.1:7085/status | grep "\"pid\":$(` + mainPID + `)\b"`
	)
	on(`set -e
		dpkg -i muster_*.deb && muster setup server --bootstrap && muster group create shop
		openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test -addext subjectAltName=DNS:shop.test -keyout key -out cert
		printf 'routes: [{name: all, uris: [/*], plugins: {mocking: {response_example: ok}}}]\nssls: [{id: shop, snis: [shop.test], cert: "%s", key: "%s"}]' \
			"$(sed -z 's/\n/\\n/g' cert)" "$(sed -z 's/\n/\\n/g' key)" | muster apply -g shop -f -
		muster setup gateway --http-addr :80 --https-addr :443 --join-token $(muster join-token create --for data-plane -g shop --uses 1)
		systemd-run --unit load sh -c 'while ` + serves + `; do :; done'`)

	t.Log("reloads follow an upgrade and changed settings, also while an earlier process drains")
	first := on(mainPID)
	on("dpkg -i muster_*.deb && " + reload + " && echo 'max_connections: 1234' >>/etc/muster/gateway.yaml && " + reload + " && " + follows)
	l.until("reloads", "! test -e /proc/"+first+" && journalctl --unit muster-gateway | grep max_connections=1234")

	t.Log("bad settings leave the process in place")
	before := on(mainPID)
	on("echo 'max_conections: 1' >>/etc/muster/gateway.yaml && ! " + reload + " && sed -i /max_conections/d /etc/muster/gateway.yaml")
	l.until("reloads", "journalctl --unit muster-gateway | grep 'was not replaced.*max_conections'")
	if after := on(mainPID); after != before {
		t.Errorf("the main process was %s, and is %s", before, after)
	}
	on("systemctl is-active load && systemctl stop load && systemctl show --property NRestarts muster-gateway | grep =0")

	t.Log("a successor that is killed is started again, and a stop waits for all processes")
	on("dpkg -i muster_*.deb && " + reload + " && kill -KILL $(" + mainPID + ")")
	l.until("reloads", follows+" && "+serves)
	on("echo 'shutdown_delay: 4s' >>/etc/muster/gateway.yaml && " + reload + " && systemctl stop --no-block muster-gateway && sleep 3 && " + serves)
	on("systemctl stop muster-gateway && ! pgrep --full '^/usr/bin/muster gateway'")

	t.Log("under a unit that would not follow it, the gateway starts no successor")
	on(`mkdir /etc/systemd/system/muster-gateway.service.d && printf '[Service]\nNotifyAccess=none\n' >/etc/systemd/system/muster-gateway.service.d/none.conf &&
		systemctl daemon-reload && systemctl start muster-gateway`)
	l.until("reloads", serves)
	on("! " + reload + " && " + serves)
	l.until("reloads", "journalctl --unit muster-gateway | grep 'add NotifyAccess=main'")
}

func TestHosts_TheUnitsWorkTogetherAsShipped(t *testing.T) {
	l := newLab(t)
	l.prepare("plain", "1")
	const muster = "muster --addr https://127.0.0.1:7443 --ca-file /var/lib/muster/tls/ca.pem --api-key-file /var/lib/muster/first-api-key "
	l.must("plain", "dpkg -i muster_*.deb && systemctl start muster")
	l.until("plain", muster+"ca status && "+muster+"group create shop")
	l.must("plain", "echo MUSTER_JOIN_TOKEN=$("+muster+"join-token create --for data-plane -g shop) >/etc/default/muster-agent && systemctl start muster-agent")
	l.until("plain", muster+"dp status -g shop | grep SYNCED")
	l.must("plain", "! journalctl --unit muster | grep mst- && systemctl stop 'muster*' && dpkg --purge muster && test -d /var/lib/muster/raft && ! ls /etc/muster*/*")
}

// allUnits are the units of the package.
const allUnits = "muster muster-relay muster-agent muster-gateway"

// setUpAllUnits makes a host with the package a server, a relay and both kinds of data plane, and waits until they serve a route.
func (l *lab) setUpAllUnits(host string) {
	l.Helper()
	l.must(host, `set -e
		muster setup server --bootstrap && muster group create shop
		echo 'routes: [{name: all, uris: [/*], plugins: {mocking: {response_example: ok}}}]' | muster apply -g shop -f -
		token() { muster join-token create -g shop --uses 1 --for "$@"; }
		muster setup relay --xds-addr 0.0.0.0:7960 --ops-addr 127.0.0.1:7961 --join-token $(token relay)
		muster setup agent --node-id envoy --http-addr :81 --https-addr :444 --ops-addr 127.0.0.1:9902 --join-token $(token data-plane) -- --concurrency 1
		muster setup gateway --node-id gateway --http-addr :80 --https-addr :443 --ops-addr 127.0.0.1:9903 --join-token $(token data-plane)`)
	l.untilAllUnitsServe(host)
}

func (l *lab) untilAllUnitsServe(host string) {
	l.Helper()
	l.until(host, "curl -fsS -m 5 127.0.0.1:80 127.0.0.1:81 --fail-early 127.0.0.1:7961/readyz && test $(muster dp status -g shop | grep -cE '^(envoy|gateway) .*SYNCED') = 2")
}

func TestHosts_UpgradeFromTheLastReleaseKeepsProcessesAndFiles(t *testing.T) {
	l := newLab(t)
	l.prepare("last", "1")
	l.must("last", "dpkg -i /mnt/last/*.deb")
	l.setUpAllUnits("last")
	l.must("last", "install -m 0600 /dev/null /etc/muster/backup.key && chown root /etc/muster-agent && chmod 0755 /etc/muster-agent")
	const state = "systemctl show --property MainPID,UnitFileState " + allUnits +
		" && stat -c '%n %U:%G %a' /etc/muster* /etc/muster*/* && sha256sum /etc/muster*/*"
	before := l.must("last", state)
	for range 2 { // the second time, the scripts of the new package end its predecessor
		if after := l.must("last", "dpkg -i muster_*.deb >/dev/null 2>&1 && "+state); after != before {
			t.Errorf("before the upgrade:\n%s\nafter it:\n%s", before, after)
		}
	}
	l.must("last", "systemctl restart muster muster-relay muster-agent && systemctl reload muster-gateway")
	l.untilAllUnitsServe("last")
	l.until("last", "for unit in "+allUnits+"; do cmp /proc/$(systemctl show -P MainPID $unit)/exe /usr/bin/muster || exit; done")
}

func TestHosts_RemovalStopsAndDisablesTheUnits(t *testing.T) {
	l := newLab(t)
	l.prepare("removed", "1")
	on := func(text string) { t.Helper(); l.must("removed", text) }
	const off = "! pgrep -l 'muster|envoy' && ! ls /etc/systemd/system/*.wants | grep muster"
	on("dpkg -i muster_*.deb")
	l.setUpAllUnits("removed")
	on("dpkg --remove muster && " + off + " && systemctl show -P LoadState muster | grep not-found")

	t.Log("a new installation starts nothing, and finds the settings and the data")
	on("dpkg -i muster_*.deb && " + off + " && systemctl enable --now " + allUnits)
	l.untilAllUnitsServe("removed")

	t.Log("a purge deletes the settings too, and keeps keys and data")
	on("touch /etc/muster/backup.key && dpkg --purge muster && " + off)
	on(`test "$(find /etc/muster* -type f)" = /etc/muster/backup.key && test -d /var/lib/muster/raft`)
}
