package daemon

import (
	"path"
	"runtime"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/bootstrap"
	"github.com/musterhq/muster/cmd/muster/internal/cmdline"
)

// EnvoyFlags adds the flags that `bootstrap envoy` and `agent` share. adminHelp describes --admin-port.
func EnvoyFlags(fl *pflag.FlagSet, e *bootstrap.Envoy, adminHelp string) {
	fl.BoolVar(&e.SotW, "sotw", false, "use state-of-the-world instead of delta xDS; all routes are then one resource, so a refused route blocks changes of the others")
	fl.BoolVar(&e.PerType, "per-type", false, "use one stream per type instead of ADS; updates are then unordered")
	fl.IntVar(&e.HTTPPort, "http-port", 0, "HTTP port (default 9080)")
	fl.IntVar(&e.HTTPSPort, "https-port", 0, "HTTPS port (default 9443)")
	fl.StringVar(&e.ListenAddress, "listen-address", "", "address to listen on (default: all IPv4 and IPv6 addresses)")
	fl.StringVar(&e.LogDir, "log-dir", "", "directory, as Envoy sees it, for the file-logger plugin's files (default stdout)")
	LabelFlag(fl, &e.Labels)
	fl.IntVar(&e.AdminPort, "admin-port", 9901, adminHelp+", on 127.0.0.1; 0 picks a free port")
	fl.BoolVar(&e.TTLGuard, "ttl-guard", runtime.GOOS == "linux", "keep routes away from admin and xDS ports on loopback, by the TTL of their packets; needs an Envoy on Linux")
	fl.IntVar(&e.MaxConnections, "max-connections", bootstrap.DefaultMaxConnections, "maximum number of concurrent client connections")
	fl.IntVar(&e.MaxHeapMB, "max-heap", bootstrap.DefaultMaxHeapMB, "megabytes of memory at which requests are refused; 0 is no limit")
	fl.BoolVar(&e.SeparateSSLs, "separate-ssls", false, "give each ssl its own connection manager, with a copy of all API keys and local limits; for Envoys before 1.40 with few ssls")
}

// CheckEnvoyFlags validates the values of EnvoyFlags.
func CheckEnvoyFlags(e bootstrap.Envoy) error {
	for _, p := range []int{e.HTTPPort, e.HTTPSPort, e.AdminPort} {
		if p < 0 || p > 65535 {
			return cmdline.Usagef("port %d is not between 0 and 65535", p)
		}
	}
	if e.LogDir != "" && (!path.IsAbs(e.LogDir) || path.Clean(e.LogDir) != e.LogDir) {
		return cmdline.Usagef("--log-dir %q must be an absolute path without .. or a trailing slash", e.LogDir)
	}
	if e.MaxConnections < 1 || e.MaxHeapMB < 0 {
		return cmdline.Usagef("--max-connections must be greater than 0, and --max-heap must not be negative")
	}
	return nil
}
