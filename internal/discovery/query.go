package discovery

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// The types of registries, as in discovery_type.
const (
	DNS    = "dns"
	Consul = "consul"
	Eureka = "eureka"
	Nacos  = "nacos"
)

// Types returns the types of registries.
func Types() []string { return []string{DNS, Consul, Eureka, Nacos} }

// The keys of discovery_args, which only Nacos has.
const (
	NamespaceArg = "namespace_id"
	GroupArg     = "group_name"
)

const (
	// Plugin is the name under which data planes get the queries of clusters; see wire.ExtensionSecrets.
	Plugin = "discovery"
	// RegistryKind is the kind of a failing dependency whose address is a server of a registry.
	RegistryKind = "registry"
	// ServiceKind is the kind of a failing dependency whose address is a [Query.String].
	ServiceKind = "discovery"
	// MaxClusters bounds the clusters of a group that follow a registry. Each costs Envoy a stream and 200 KB.
	MaxClusters = 1000
	// MaxNodes bounds the nodes of a service.
	MaxNodes = 5000
	// MaxWeight is the largest weight of a node. The weights of a service then add up to less than Envoy's limit.
	MaxWeight = 800_000
)

// Query asks a registry for the nodes of a service. Equal queries have equal results.
type Query struct {
	Type    string `json:"type"`
	Service string `json:"service"`
	// Namespace and Group are Nacos's; empty selects its default.
	Namespace string `json:"namespace,omitempty"`
	Group     string `json:"group,omitempty"`
	// SecurePort prefers an instance's port for TLS, in Eureka.
	SecurePort bool `json:"secure_port,omitempty"`
	// GRPCPort prefers an instance's port for gRPC, in Nacos.
	GRPCPort bool `json:"grpc_port,omitempty"`
}

// QueryOf returns the query of an upstream, whose Type is empty if the upstream lists its nodes.
func QueryOf(u *musterv1.Upstream) Query {
	kind, args, scheme := u.GetDiscoveryType(), u.GetDiscoveryArgs().GetFields(), u.GetScheme()
	return Query{
		Type: kind, Service: u.GetServiceName(), Namespace: args[NamespaceArg].GetStringValue(), Group: args[GroupArg].GetStringValue(),
		SecurePort: kind == Eureka && slices.Contains([]string{"https", "grpcs", "tls"}, scheme),
		GRPCPort:   kind == Nacos && (scheme == "grpc" || scheme == "grpcs"),
	}
}

// String returns what people see in place of the nodes: `consul:orders`, or `nacos:NAMESPACE/GROUP/orders` if the
// query has either.
func (q Query) String() string {
	if q.Namespace == "" && q.Group == "" {
		return q.Type + ":" + q.Service
	}
	return q.Type + ":" + q.Namespace + "/" + q.Group + "/" + q.Service
}

// Check returns why a data plane must not run the query, if so.
func (q Query) Check() error {
	if !slices.Contains(Types(), q.Type) {
		return fmt.Errorf("this release has no registry of the type %q; upgrade it", q.Type)
	}
	if err := CheckService(q.Type, q.Service); err != nil {
		return fmt.Errorf("the service's name %w", err)
	}
	return nil
}

// maxName is the length of a name, in bytes.
const maxName = 255

var dnsName = regexp.MustCompile(`^(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?$`)

// CheckService checks a service_name. The error is a predicate, and does not quote the name.
func CheckService(registryType, service string) error {
	if registryType != DNS {
		if strings.Trim(service, ".") == "" {
			return errors.New("must have a character other than a dot") // servers and proxies resolve such a segment of a path
		}
		return CheckName(service)
	}
	name, port, hasPort := strings.Cut(service, ":")
	if number, err := strconv.ParseUint(port, 10, 16); len(name) >= maxName || !dnsName.MatchString(name) || (hasPort && (err != nil || number == 0)) {
		return errors.New("must be a DNS name, with an optional :port")
	}
	return nil
}

// CheckName checks the name of a service, namespace or group. The error is a predicate, and does not quote the name.
func CheckName(name string) error {
	switch {
	case len(name) > maxName:
		return fmt.Errorf("must have at most %d bytes", maxName)
	case strings.ContainsAny(name, `/\`):
		return errors.New("must not contain a slash or backslash")
	case !utf8.ValidString(name) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsPrint(r) }):
		return errors.New("must have only printable characters")
	}
	return nil
}

// Node is a healthy instance of a service, at one address.
type Node struct {
	Addr netip.Addr `json:"addr"`
	// Port is 0 for the default of the upstream's scheme.
	Port uint16 `json:"port,omitempty"`
	// Host is the DNS name that the registry lists instead of Addr, if it does.
	Host string `json:"host,omitempty"`
	// Weight is 1 to MaxWeight.
	Weight uint32 `json:"weight"`
	// Priority is that of an SRV record: the lowest gets the requests.
	Priority uint16 `json:"priority,omitempty"`
}
