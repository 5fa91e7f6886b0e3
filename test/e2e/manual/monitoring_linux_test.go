//go:build production

package manual

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/sleep"
)

// monitored is the production layout under Prometheus, with an embedded gateway beside the Envoy, and requests through both to a service.
type monitored struct {
	prometheus
	service *service
	// observer is a server that the failure has left alone, at which the test asks for the status; empty if there is none.
	observer string
}

var servers = []string{"a", "b", "c"}

// outage is a failure that is under way.
type outage struct {
	fires []string // the alerts that must fire throughout, as prometheus.firing names them
	// mayFire has the names of further alerts that are true at times. All others must not fire.
	mayFire []string
	repair  func()
}

func TestMonitoring(t *testing.T) {
	m := newMonitored(t)
	run := func(name string, test func(*monitored)) {
		broken := t.Failed()
		t.Run(name, func(t *testing.T) {
			if broken {
				t.Skip("an earlier failure was not repaired")
			}
			own := *m
			own.lab = &lab{t, m.printed, m.dataPlanes}
			own.untilHealthy()
			test(&own)
		})
	}
	run("healthy cluster", (*monitored).staysQuiet)
	for _, f := range []struct {
		name  string
		cause func(*monitored) outage
	}{
		{"lost server", (*monitored).loseLeader},
		{"lost zone", (*monitored).loseZone},
		{"server that is cut off", (*monitored).cutOffServer},
		{"cut between followers", (*monitored).separateFollowers},
		{"lost quorum", (*monitored).loseQuorum},
		{"lost cluster", (*monitored).loseCluster},
		{"lost relay", (*monitored).loseRelay},
		{"group without data planes", (*monitored).loseDataPlanes},
		{"dead service", (*monitored).stopService},
		{"NACK", (*monitored).applyRefused},
		{"full disk", (*monitored).fillDisks},
	} {
		run(f.name, func(m *monitored) { m.observe(f.cause(m)) })
	}
}

func newMonitored(t *testing.T) *monitored {
	t.Helper()
	l := newLab(t)
	l.prepareProduction()
	for host, dir := range smallDisks {
		l.must(host, "mkdir "+dir+" && mount -t tmpfs -o size=4g disk "+dir)
	}
	l.followProduction("agent")
	l.addDataPlane("gw-2", "gateway", "")

	m := &monitored{service: &service{}, observer: "a"}
	m.service.start(t)
	t.Cleanup(func() { m.service.stop() })
	l.must("a", `muster apply -g shop --wait - <<'END'
global_rules: {prometheus: {}}
services:
  - name: till
    upstream: {nodes: [{host: `+serviceHost+`, port: `+servicePort+`, weight: 1}]}
    routes: [{name: pay, uris: [/pay]}]
END`)
	for _, host := range []string{"gw-1", "gw-2"} {
		l.must("workstation", "systemd-run --unit muster-load-"+host+" --property StandardOutput=null curl -s -m 5 --rate 4/s 'http://"+host+"/pay?[1-100000]'")
	}
	m.prometheus = l.startPrometheus()
	return m
}

// The service runs in the test, at the laboratory's own address.
const serviceHost, servicePort = "10.0.0.1", "8080"

// service is an upstream without health checks.
type service struct{ stop func() }

func (s *service) start(t *testing.T) {
	t.Helper()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", net.JoinHostPort(serviceHost, servicePort))
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{ReadTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("paid")) })}
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(ln) })
	s.stop = func() { _ = srv.Close(); serving.Wait() }
}

// await polls until a check finds nothing wrong.
func (m *monitored) await(check func() (wrong string)) {
	m.Helper()
	for deadline := time.Now().Add(3 * time.Minute); sleep.For(m.Context(), 500*time.Millisecond); {
		wrong := check()
		if wrong == "" {
			return
		}
		if time.Now().After(deadline) {
			status, _ := m.muster("dp status -g shop")
			m.Fatalf("%s\n%s", wrong, status)
		}
	}
}

// muster runs a command against the observer.
func (m *monitored) muster(args string) (string, error) {
	return m.try("workstation", fmt.Sprintf("MUSTER_API_KEY=%s muster --addr https://%s:7443 --ca-file ca.pem %s", m.printed["mst-"], m.observer, args))
}

// mismatch says how the firing alerts differ from those of an outage.
func (o outage) mismatch(firing map[string]time.Time) string {
	got := slices.DeleteFunc(slices.Sorted(maps.Keys(firing)), func(key string) bool {
		return !slices.Contains(o.fires, key) && slices.Contains(o.mayFire, strings.Fields(key)[0])
	})
	if want := slices.Sorted(slices.Values(o.fires)); !slices.Equal(got, want) {
		return fmt.Sprintf("the alerts %q fire, want %q", got, want)
	}
	return ""
}

// hold checks for a time that the alerts of an outage fire without a break, and no others.
func (m *monitored) hold(o outage, d time.Duration) {
	m.Helper()
	first := m.firing()
	for start := time.Now(); time.Since(start) < d && sleep.For(m.Context(), 500*time.Millisecond); {
		firing := m.firing()
		if wrong := o.mismatch(firing); wrong != "" {
			m.Fatalf("after %s, %s", time.Since(start).Round(time.Second), wrong)
		}
		for _, key := range o.fires {
			if !firing[key].Equal(first[key]) {
				m.Fatalf("%s ended and began again", key)
			}
		}
	}
}

// observe checks that the alerts of an outage fire and outlast what their rules remember, and end with it.
func (m *monitored) observe(o outage) {
	began := time.Now()
	m.await(func() string { return o.mismatch(m.firing()) })
	m.Logf("after %s: %q", time.Since(began).Round(time.Second), slices.Sorted(maps.Keys(m.firing())))
	var longest time.Duration
	for _, key := range o.fires {
		longest = max(longest, m.memory(strings.Fields(key)[0]))
	}
	m.hold(o, longest)
	m.untilPanelsAgree()
	o.repair()
	m.spare()
	m.untilHealthy()
}

// untilHealthy waits until every target is scraped, and no alert is pending or firing.
func (m *monitored) untilHealthy() {
	m.Helper()
	m.await(func() string {
		if up := m.shown(query(`sum(up)`, "")); up[""] != 6 {
			return fmt.Sprintf("%v of 6 targets are scraped", up[""])
		}
		if active := m.shown(query("ALERTS", "{{alertname}} {{instance}}")); len(active) > 0 {
			return fmt.Sprintf("alerts are active: %q", slices.Sorted(maps.Keys(active)))
		}
		return ""
	})
	m.untilPanelsAgree()
}

var statusRow = regexp.MustCompile(`(?m)^(gw|north)-\d +([A-Z]+)(?: \((\w+)\))?`)

// untilPanelsAgree waits until each panel that counts data planes or relays shows what muster dp status does. If no server
// is left, they must show nothing, and not zeros.
func (m *monitored) untilPanelsAgree() {
	m.Helper()
	panels := m.panels("fleet.json")
	m.await(func() string {
		status, err := m.muster("dp status -g shop")
		if err != nil && m.observer != "" {
			return "there is no status"
		}
		planes, relays := map[string]float64{"synced": 0, "stale": 0, "nacked": 0, "offline": 0, "stopped": 0, "rejected": 0}, map[string]float64{}
		for _, row := range statusRow.FindAllStringSubmatch(status, -1) {
			state := strings.ToLower(row[2])
			if row[3] != "" && row[3] != "lost" {
				state = row[3]
			}
			map[string]map[string]float64{"gw": planes, "north": relays}[row[1]][state]++
		}
		notSynced := map[string]float64{}
		if n := planes["stale"] + planes["nacked"] + planes["offline"] + planes["rejected"]; n > 0 {
			notSynced["shop"] = n
		}
		for title, want := range map[string]map[string]float64{
			"Synced": {"": planes["synced"]}, "Stale": {"": planes["stale"]}, "Refusing": {"": planes["nacked"]},
			"Lost or rejected": {"": planes["offline"] + planes["rejected"]}, "Data planes": planes, "Relays": relays,
			"Groups with data planes that are not synced": notSynced,
		} {
			if m.observer == "" {
				want = nil
			}
			if got := m.shown(panels[title]); !maps.Equal(got, want) {
				return fmt.Sprintf("the panel %q shows %v, want %v", title, got, want)
			}
		}
		return ""
	})
}

// untilShown waits until a panel has a value above 0 for each of some legends.
func (m *monitored) untilShown(file, title string, legends ...string) {
	m.Helper()
	x := m.panels(file)[title]
	m.await(func() string {
		if got := m.shown(x); slices.ContainsFunc(legends, func(legend string) bool { return !(got[legend] > 0) }) {
			return fmt.Sprintf("the panel %q shows %v, want values for %q", title, got, legends)
		}
		return ""
	})
}

// staysQuiet checks that no alert fires for longer than any rule waits, and that only panels of faults are empty.
func (m *monitored) staysQuiet() {
	m.hold(outage{}, m.memory("MusterServerMissing"))
	m.untilShown("requests.json", "Requests by data plane", "gw-1:9902", "gw-2:9902")
	empty := []string{
		"Next stored certificate expires", "Groups with data planes that are not synced", "Failing dependencies", "Unhealthy upstreams",
		"Errors by service", "Errors by route", "Errors by node", "ACME names that are not issued",
	}
	for file := range strings.FieldsSeq(m.must("workstation", "ls /usr/share/doc/muster/examples/grafana")) {
		for title, x := range m.panels(file) {
			m.await(func() string {
				if got := m.shown(x); (len(got) == 0) != slices.Contains(empty, title) {
					return fmt.Sprintf("the panel %q of %s shows %v", title, file, got)
				}
				return ""
			})
		}
	}
}

// crash ends muster on some hosts without notice, and returns the repair.
func (m *monitored) crash(hosts ...string) func() {
	m.spare(hosts...)
	for _, host := range hosts {
		m.must(host, crashUnits)
	}
	return func() {
		for _, host := range hosts {
			m.must(host, "systemctl start multi-user.target") // with the enabled units
		}
	}
}

// spare chooses an observer that is not among some hosts.
func (m *monitored) spare(hosts ...string) {
	m.observer = ""
	if i := slices.IndexFunc(servers, func(s string) bool { return !slices.Contains(hosts, s) }); i >= 0 {
		m.observer = servers[i]
	}
}

// find returns the group of a pattern in the output of a command.
func (m *monitored) find(args, pattern string) (found string) {
	m.Helper()
	m.await(func() string {
		out, _ := m.muster(args)
		if match := regexp.MustCompile(pattern).FindStringSubmatch(out); match != nil {
			found = match[1]
			return ""
		}
		return fmt.Sprintf("muster %s does not match %s:\n%s", args, pattern, out)
	})
	return found
}

func (m *monitored) serverOfGateway() string {
	return m.find("dp status -g shop gw-2 -o json", `"server": "(\w+)"`)
}

func (m *monitored) loseLeader() outage {
	return outage{fires: []string{"MusterServerDown"}, repair: m.crash(m.find("cluster peers", `(?mi)^(\w+) .*\bleader\b`))}
}

// loseZone loses a data plane together with its server, after which both other servers remember it.
func (m *monitored) loseZone() outage {
	repair := m.crash(m.serverOfGateway(), "gw-2")
	return outage{fires: []string{"MusterServerDown", "MusterDataPlanesOffline shop", "MusterDataPlaneNotScraped gw-2"}, repair: repair}
}

// cutOffServer leaves a server only its admin port. It takes every data plane and relay for lost, and Prometheus still scrapes it.
func (m *monitored) cutOffServer() outage {
	server := m.serverOfGateway()
	m.spare(server)
	m.firewall(server, "table inet cut { chain in { type filter hook input priority -1; policy drop; iif lo accept; tcp dport 7443 accept; }; }")
	m.await(func() string {
		if lost := m.shown(query(`muster_fleet_data_planes{state="offline"}`, "{{instance}}")); lost[server+":7443"] != 2 {
			return fmt.Sprintf("the servers take %v data planes for lost, want 2 at %s", lost, server)
		}
		return ""
	})
	return outage{
		fires:   []string{"MusterLeaderNotHeard " + server, "MusterServersCannotConnect a", "MusterServersCannotConnect b", "MusterServersCannotConnect c"},
		mayFire: []string{"MusterServerNotReady"},
		repair:  func() { m.firewall(server, "delete table inet cut") },
	}
}

// separateFollowers drops all packets between the two followers, which Raft does not notice.
func (m *monitored) separateFollowers() outage {
	leader := m.find("cluster peers", `(?mi)^(\w+) .*\bleader\b`)
	followers := slices.DeleteFunc(slices.Clone(servers), func(s string) bool { return s == leader })
	m.spare(followers...)
	other := m.address(followers[1])
	m.firewall(followers[0], "table inet cut { chain in { type filter hook input priority -1; ip saddr "+other+" drop; }; }")
	m.find("cluster status", `(3 voters; 0 may fail)`)
	return outage{
		fires:  []string{"MusterServersCannotConnect " + followers[0], "MusterServersCannotConnect " + followers[1]},
		repair: func() { m.firewall(followers[0], "delete table inet cut") },
	}
}

// firewall runs a command of nft on a host.
func (m *monitored) firewall(host, command string) {
	m.Helper()
	if out, err := exec.CommandContext(m.Context(), "ip", "netns", "exec", host, "nft", command).CombinedOutput(); err != nil {
		m.Fatalf("firewall of %s: %v: %s", host, err, out)
	}
}

func (m *monitored) loseQuorum() outage {
	return outage{
		fires:   []string{"MusterNoLeader", "MusterServerDown"},
		mayFire: []string{"MusterLeaderNotHeard", "MusterServerNotReady", "MusterRelayCutOff"},
		repair:  m.crash("b", "c"),
	}
}

func (m *monitored) loseCluster() outage {
	return outage{fires: []string{"MusterClusterDown", "MusterRelayCutOff gw-1", "MusterGatewayCutOff gw-2"}, repair: m.crash(servers...)}
}

// loseRelay loses the relay of gw-1, which moves to the other one.
func (m *monitored) loseRelay() outage {
	relay := m.find("dp status -g shop", `(?m)^gw-1 .*(north-\d)`)
	return outage{fires: []string{"MusterRelayOffline " + relay}, repair: m.crash(relay)}
}

func (m *monitored) loseDataPlanes() outage {
	return outage{
		fires:  []string{"MusterGroupDown shop", "MusterDataPlanesOffline shop", "MusterDataPlaneNotScraped gw-1", "MusterDataPlaneNotScraped gw-2"},
		repair: m.crash("gw-1", "gw-2"),
	}
}

func (m *monitored) stopService() outage {
	m.service.stop()
	return outage{fires: []string{"MusterUpstreamDown service/till", "MusterGatewayErrors gw-2"}, repair: func() {
		m.untilShown("requests.json", "Errors by service", "till")
		m.untilShown("fleet.json", "Unhealthy upstreams", "shop: service/till down")
		m.service.start(m.T)
	}}
}

func (m *monitored) applyRefused() outage {
	m.must("a", "muster group quota shop --deny-xds-resources=false")
	m.must("a", "muster apply -g shop -f /mnt/refused.yaml")
	return outage{fires: []string{"MusterChangeRefused shop"}, repair: func() { m.must("a", "muster delete -g shop xds_resource/broken --yes") }}
}

// smallDisks are the data directories that can be filled, by host.
var smallDisks = map[string]string{"b": "/var/lib/muster", "north-2": "/var/lib/muster-relay"}

// fillDisks fills the disks of a server and a relay, and gives them a change to store.
func (m *monitored) fillDisks() outage {
	for host, dir := range smallDisks {
		m.must(host, "mount -o remount,size=100m "+dir+" && ! cat /dev/zero >"+dir+"/filler")
	}
	for i := range 3 { // more than fits into the last blocks of their files
		m.until("a", fmt.Sprintf(`echo "routes: [{name: r%d, uris: [/r%[1]d], plugins: {mocking: {response_example: x$(openssl rand -hex 2000)}}}]" | muster apply -g shop -`, i))
	}
	return outage{
		fires: []string{"MusterDiskFull b", "MusterRelayDiskFails north-2"}, mayFire: []string{"MusterServerNotReady", "MusterBackupOld"},
		repair: func() {
			for host, dir := range smallDisks {
				m.must(host, "rm "+dir+"/filler && mount -o remount,size=4g "+dir)
			}
		},
	}
}
