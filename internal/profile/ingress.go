package profile

import (
	"errors"

	"github.com/spf13/pflag"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// IngressFlags holds the flags of the Kubernetes controller. `muster ingress` parses them and passes them on
// to the program muster-ingress, which parses them again.
type IngressFlags struct {
	Kubeconfig, Namespace, Service, StatusAddr, DefaultCertificate string
	Installation                                                   string
	Workloads                                                      []string
	LogLevel, LogFormat                                            string
	// These are set by Check, if their flags were given.
	TrustedProxies                    *musterv1.TrustedProxies
	ProxyProtocol, KeepEscapedSlashes *bool

	set           *pflag.FlagSet
	proxies       musterv1.TrustedProxies
	hops          int32
	proxyProtocol bool
	keepSlashes   bool
}

// AddIngressFlags defines the flags.
func AddIngressFlags(fl *pflag.FlagSet) *IngressFlags {
	f := &IngressFlags{set: fl}
	fl.StringVar(&f.Kubeconfig, "kubeconfig", "", "kubeconfig file (default: as for kubectl, else the pod's service account)")
	fl.StringVar(&f.Namespace, "namespace", "", "namespace of the data planes and of the Lease (default: the pod's, or the kubeconfig's)")
	fl.StringVar(&f.Service, "service", "", "Service of the data planes: the address of Ingresses, and the template for each Gateway's Service")
	fl.StringVar(&f.Installation, "installation", "", "name by which classes select this controller among those of groups with the same id, in their label muster/installation")
	fl.StringSliceVar(&f.Workloads, "workload", nil, "deployment/NAME or daemonset/NAME whose container envoy gets the group's image tag; may be repeated")
	fl.StringVar(&f.StatusAddr, "status-addr", "", "listen address for /healthz, /readyz and /metrics; empty disables it")
	fl.StringVar(&f.DefaultCertificate, "default-certificate", "", "NAMESPACE/NAME of the TLS Secret for hosts without a certificate (default: self-signed, for hosts under tls)")
	fl.StringSliceVar(&f.proxies.Addresses, "trusted-proxies", nil, "addresses and CIDR ranges of the proxies in front of the data planes; empty for none (default: as in the group's settings)")
	fl.Int32Var(&f.hops, "trusted-proxy-hops", 1, "number of trusted proxies that a request passes through")
	fl.StringVar(&f.proxies.Header, "trusted-proxy-header", "", "header in which trusted proxies send the client's address (default: X-Forwarded-For)")
	fl.BoolVar(&f.proxyProtocol, "proxy-protocol", false, "connections begin with a PROXY protocol header (default: as in the group's settings)")
	fl.BoolVar(&f.keepSlashes, "keep-escaped-slashes", false, "forward %2F and // in paths as they were sent (default: as in the group's settings)")
	fl.StringVar(&f.LogLevel, "log-level", "info", "debug, info, warn or error")
	fl.StringVar(&f.LogFormat, "log-format", "text", "text or json")
	return f
}

// Check validates the parsed flags and completes f.
func (f *IngressFlags) Check() error {
	if f.Service == "" {
		return errors.New("--service is missing")
	}
	if f.set.Changed("trusted-proxy-hops") {
		f.proxies.Hops = &f.hops
	}
	if len(f.proxies.Addresses) == 0 && (f.proxies.Hops != nil || f.proxies.Header != "") {
		return errors.New("--trusted-proxy-hops and --trusted-proxy-header need --trusted-proxies")
	}
	if f.set.Changed("trusted-proxies") {
		f.TrustedProxies = &f.proxies
	}
	if f.set.Changed("proxy-protocol") {
		f.ProxyProtocol = &f.proxyProtocol
	}
	if f.set.Changed("keep-escaped-slashes") {
		f.KeepEscapedSlashes = &f.keepSlashes
	}
	return nil
}
