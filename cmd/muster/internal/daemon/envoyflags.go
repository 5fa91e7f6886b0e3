package daemon

import (
	"errors"
	"math"
	"net"
	"net/netip"
	"path"
	"runtime"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
	"github.com/musterhq/muster/internal/node"
)

// EnvoyFlags adds the flags that configure the Envoy of `bootstrap envoy`. Its limits have fixed defaults,
// because the Envoy may run on another machine or in another cgroup.
func EnvoyFlags(fl *pflag.FlagSet, e *bootstrap.Envoy) {
	sharedEnvoyFlags(fl, e, "port of Envoy's admin interface")
	fl.IntVar(&e.MaxConnections, "max-connections", bootstrap.DefaultMaxConnections, maxConnectionsHelp)
	fl.IntVar(&e.MaxHeapMB, "max-heap", bootstrap.DefaultMaxHeapMB, maxHeapHelp)
}

// sharedEnvoyFlags adds the flags that `bootstrap envoy` and `agent` share. adminHelp describes --admin-port.
func sharedEnvoyFlags(fl *pflag.FlagSet, e *bootstrap.Envoy, adminHelp string) {
	fl.BoolVar(&e.SotW, "sotw", false, "use state-of-the-world instead of delta xDS; all routes are then one resource, so a refused route blocks changes of the others")
	fl.BoolVar(&e.PerType, "per-type", false, "use one stream per type instead of ADS; updates are then unordered, and a change can briefly admit requests that it should refuse")
	fl.Var(&listenFlag{address: &e.ListenAddress, port: &e.HTTPPort}, "http-addr", "HTTP listen address, such as :80; an IP address in it applies to all listeners without their own (default: the group's, normally :9080)")
	fl.Var(&listenFlag{address: &e.ListenAddress, port: &e.HTTPSPort}, "https-addr", "HTTPS listen address, with the same IP address as --http-addr (default: the group's, normally :9443)")
	fl.StringVar(&e.LogDir, "log-dir", "", "directory, as Envoy or its agent sees it, for the file-logger plugin's files (default stdout)")
	LabelFlag(fl, &e.Labels)
	fl.IntVar(&e.AdminPort, "admin-port", 9901, adminHelp+", on 127.0.0.1; 0 picks a free port")
	fl.BoolVar(&e.TTLGuard, "ttl-guard", runtime.GOOS == "linux", "keep routes away from admin and xDS ports on loopback, by the TTL of their packets; needs an Envoy on Linux")
	fl.BoolVar(&e.SeparateSSLs, "separate-ssls", false, "give each ssl its own connection manager, with a copy of all API keys and local limits; an Envoy before 1.40 always gets that")
	fl.DurationVar(&e.StatsFlushInterval, "stats-flush-interval", 0, "Envoy's stats_flush_interval, below 5m; 0s is 5s, and below an agent only while statistics are wanted")
	metricsFlags(fl, &e.MetricsIdleTime, &e.MetricsMaxSeries, "how long a series of request metrics is kept without a request; it ends before twice that time")
}

// metricsFlags adds the bounds on request metrics, which Envoys and gateways share.
func metricsFlags(fl *pflag.FlagSet, idle *time.Duration, maxSeries *int, idleHelp string) {
	fl.DurationVar(idle, "metrics-idle-time", node.MetricsIdleTime, idleHelp)
	fl.IntVar(maxSeries, "metrics-max-series", node.MetricsMaxSeries, "maximum number of counters, and of histograms, of request metrics")
}

func checkMetricsFlags(idle time.Duration, maxSeries int) error {
	if idle <= 0 || maxSeries < 1 || maxSeries > math.MaxInt32 {
		return cmdline.Usagef("--metrics-idle-time must be greater than 0, and --metrics-max-series between 1 and %d", math.MaxInt32)
	}
	return nil
}

// CheckEnvoyFlags validates the values of EnvoyFlags.
func CheckEnvoyFlags(fl *pflag.FlagSet, e bootstrap.Envoy) error {
	if e.MaxConnections < 1 || e.MaxHeapMB < 0 {
		return cmdline.Usagef("--max-connections must be greater than 0, and --max-heap must not be negative")
	}
	return checkSharedEnvoyFlags(fl, e)
}

func checkSharedEnvoyFlags(fl *pflag.FlagSet, e bootstrap.Envoy) error {
	plain, secure := fl.Lookup("http-addr").Value.String(), fl.Lookup("https-addr").Value.String()
	plainHost, _, _ := net.SplitHostPort(plain)
	secureHost, _, _ := net.SplitHostPort(secure)
	if plain != "" && secure != "" && plainHost != secureHost {
		return &cmdline.UsageError{
			Err: cmdline.Usagef("--http-addr %s and --https-addr %s differ in their IP address: an Envoy has one for all listeners", plain, secure),
			Try: "the same address in both; a listener in the group's settings can have its own",
		}
	}
	if e.AdminPort < 0 || e.AdminPort > 65535 {
		return cmdline.Usagef("port %d is not between 0 and 65535", e.AdminPort)
	}
	if e.LogDir != "" && (!path.IsAbs(e.LogDir) || path.Clean(e.LogDir) != e.LogDir) {
		return cmdline.Usagef("--log-dir %q must be an absolute path without .. or a trailing slash", e.LogDir)
	}
	if flush := e.StatsFlushInterval; flush != 0 && (flush < time.Millisecond || flush >= 5*time.Minute) {
		return cmdline.Usagef("--stats-flush-interval must be at least 1ms and below 5m")
	}
	return checkMetricsFlags(e.MetricsIdleTime, e.MetricsMaxSeries)
}

// listenFlag is the value of --http-addr or --https-addr. An Envoy's metadata has two ports and one address.
type listenFlag struct {
	address *string
	port    *int
	host    string
	set     bool
}

func (f *listenFlag) Set(s string) error {
	host, port, err := net.SplitHostPort(s)
	n, _ := strconv.Atoi(port)
	if _, notIP := netip.ParseAddr(host); err != nil || n < 1 || n > 65535 || (host != "" && notIP != nil) {
		return errors.New("want :PORT or IP:PORT, with a port from 1 to 65535")
	}
	f.host, *f.address, *f.port, f.set = host, host, n, true
	return nil
}

func (f *listenFlag) String() string {
	if !f.set {
		return ""
	}
	return net.JoinHostPort(f.host, strconv.Itoa(*f.port))
}

func (*listenFlag) Type() string { return "string" }
