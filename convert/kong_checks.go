package convert

import (
	"cmp"
	"slices"
	"strings"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// checks carries health checks over. Kong's do nothing until an interval, or for passive
// ones a number of failures, is set.
func (k *kong) checks(up *musterv1.Upstream, checks *value) {
	if checks == nil {
		return
	}
	if threshold := checks.get("threshold"); threshold.number(0) > 0 {
		k.left(threshold, "is skipped: the upstream serves with any share of healthy nodes", "")
	}
	active, passive := checks.get("active"), checks.get("passive")
	healthy, unhealthy := active.get("healthy"), active.get("unhealthy")
	for _, v := range []*value{checks, active, passive, healthy, unhealthy, passive.get("healthy"), passive.get("unhealthy")} {
		if v.fields() == nil {
			v.expect("an object")
		}
	}
	count := func(v *value) *int32 {
		if n := int32(v.number(0)); n > 0 {
			return &n
		}
		return nil
	}
	interval := func(v *value) *float64 {
		if n := v.get("interval").number(0); n > 0 {
			return &n
		}
		return nil
	}
	statuses := func(v *value) []int32 {
		var out []int32
		for _, status := range v.get("http_statuses").items() {
			out = append(out, int32(status.number(0)))
		}
		return out
	}
	failures := func(v *value, tcp bool) *musterv1.UnhealthyThreshold {
		threshold := &musterv1.UnhealthyThreshold{HttpStatuses: statuses(v), HttpFailures: count(v.get("http_failures"))}
		if tcp {
			threshold = &musterv1.UnhealthyThreshold{TcpFailures: count(v.get("tcp_failures"))}
		}
		return threshold
	}
	kind := active.get("type").text()
	// Dumps have all fields, also of checks that are off.
	active.ignore("concurrency", "https_verify_certificate", "https_sni", "http_path", "timeout")
	passive.ignore("type")
	for _, thresholds := range []*value{healthy, unhealthy, passive.get("healthy"), passive.get("unhealthy")} {
		thresholds.ignore("http_statuses", "successes", "http_failures", "tcp_failures", "timeouts")
	}
	ejects := func(v *value) bool {
		return cmp.Or(count(v.get("http_failures")), count(v.get("tcp_failures")), count(v.get("timeouts"))) != nil
	}
	if interval(healthy) == nil && interval(unhealthy) == nil {
		if ejects(passive.get("unhealthy")) {
			k.left(passive, "is skipped: only active checks can mark an ejected node healthy again", "add `checks.active` to the upstream, then `passive`")
		}
		return
	}
	if !ejects(unhealthy) && !ejects(passive.get("unhealthy")) { // Kong probes, but takes no node out
		return
	}
	one := "http_failures"
	if kind == "tcp" {
		one = "tcp_failures"
	}
	if n := unhealthy.get(one).number(0); n == 0 || slices.ContainsFunc([]string{"tcp_failures", "timeouts"}, func(other string) bool {
		return count(unhealthy.get(other)) != nil && unhealthy.get(other).number(0) != n
	}) {
		k.left(active, "counts all kinds of failed probes together, up to "+one+" or its default", "")
	}
	if interval(healthy) == nil || interval(unhealthy) == nil || count(healthy.get("successes")) == nil {
		k.left(active, "probes all nodes and marks them healthy again: an interval or a number of successes that is 0, and so off in Kong, gets its default", "")
	}
	up.Checks = &musterv1.Checks{Active: &musterv1.ActiveCheck{
		HttpPath:  active.get("http_path").text(),
		Healthy:   &musterv1.HealthyThreshold{Interval: interval(healthy), HttpStatuses: statuses(healthy), Successes: count(healthy.get("successes"))},
		Unhealthy: failures(unhealthy, kind == "tcp"),
	}}
	up.Checks.Active.Unhealthy.Interval = interval(unhealthy)
	k.probeConnection(up, active)
	if timeout := active.get("timeout").number(1); timeout != 1 {
		up.Checks.Active.Timeout = &timeout
	}
	if t := passive.get("unhealthy"); ejects(t) {
		up.Checks.Passive = &musterv1.PassiveCheck{Unhealthy: failures(t, false)}
		tcp, timeouts := count(t.get("tcp_failures")), count(t.get("timeouts"))
		up.Checks.Passive.Unhealthy.TcpFailures = cmp.Or(tcp, timeouts, new(int32(0)))
		if t.get("tcp_failures").number(0) != t.get("timeouts").number(0) {
			k.left(t, "counts failed connections and timeouts together, up to tcp_failures or else timeouts", "")
		}
		if count(t.get("http_failures")) == nil {
			up.Checks.Passive.Type, up.Checks.Passive.Unhealthy.HttpStatuses = "tcp", nil
		} else if passive.get("type").text() == "tcp" {
			k.left(passive.get("type"), "is skipped: http_failures counts too", "")
		}
	}
}

// probeConnection gives an upstream's active check the type and the server name of Kong's.
func (k *kong) probeConnection(up *musterv1.Upstream, active *value) {
	probe, kind := up.GetChecks().GetActive(), active.get("type")
	switch kind.text() {
	case "tcp":
		probe.Type, probe.HttpPath, probe.Healthy.HttpStatuses = "tcp", "", nil
		k.left(kind, "probes the nodes, while Kong runs TCP probes only for TCP and TLS services", "")
		return
	case "https":
		probe.Type = "https"
	default:
		if scheme := cmp.Or(up.GetScheme(), "http"); cmp.Or(kind.text(), "http") != scheme {
			k.left(cmp.Or(kind, active), "probes use the service's protocol "+scheme, "")
		}
		if kind.text() != "grpcs" || !isTLS(up.GetScheme()) {
			return
		}
	}
	verify := active.get("https_verify_certificate")
	switch verifies := verify.is(true); {
	case isTLS(up.GetScheme()) && verifies != up.GetTls().GetVerify():
		k.left(cmp.Or(verify, active), "probes verify certificates as the service's requests do, whatever https_verify_certificate says", "")
	case !isTLS(up.GetScheme()): // only probes have TLS
		up.Tls = &musterv1.UpstreamTls{Verify: &verifies}
	}
	sni := active.get("https_sni")
	probe.Host = sni.text()
	hasOtherHost := func(n *musterv1.Node) bool {
		return !strings.EqualFold(cmp.Or(up.GetUpstreamHost(), n.GetHost()), probe.GetHost())
	}
	if probe.GetHost() != "" && slices.ContainsFunc(up.GetNodes(), hasOtherHost) {
		k.left(sni, "is also the Host of probes, where Kong sends host_header or the target's name", "")
	}
}
