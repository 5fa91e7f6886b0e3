package apisixapi

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
)

// A field that APISIX and API7 lack must be among ownFields, or a PUT by their tools would clear it.
func TestOwnFields_AreAllThatAPISIXAndAPI7Lack(t *testing.T) {
	const common = "id name desc labels plugins create_time update_time "
	theirs := map[protoreflect.Name]string{
		"Service":            common + "type hosts path_prefix strip_path_prefix upstream upstream_id upstreams enable_websocket",
		"Route":              common + "service_id uris hosts methods remote_addrs vars priority wide_priority timeout upstream upstream_id plugin_config_id enable_websocket status",
		"StreamRoute":        common + "service_id server_addr server_port remote_addr sni upstream upstream_id",
		"Consumer":           common + "username group_id",
		"Credential":         common + "consumer",
		"Ssl":                common + "type snis cert key certs keys client status ssl_protocols",
		"SslClient":          "ca depth skip_mtls_uri_regex",
		"GlobalRule":         common,
		"PluginConfig":       common,
		"ConsumerGroup":      common,
		"PluginMetadata":     "id metadata",
		"Upstream":           common + "type nodes hash_on key scheme pass_host upstream_host retries retry_timeout timeout keepalive_pool tls checks service_name discovery_type discovery_args",
		"Node":               "host port weight priority metadata",
		"Timeout":            "connect send read",
		"KeepalivePool":      "size idle_timeout requests",
		"UpstreamTls":        "client_cert client_key client_cert_id verify",
		"Checks":             "active passive",
		"ActiveCheck":        "type timeout concurrency host port http_path https_verify_certificate req_headers healthy unhealthy",
		"PassiveCheck":       "type healthy unhealthy",
		"HealthyThreshold":   "interval http_statuses successes",
		"UnhealthyThreshold": "interval http_statuses http_failures tcp_failures timeouts",
	}
	var others func(m protoreflect.MessageDescriptor, prefix string) []string
	others = func(m protoreflect.MessageDescriptor, prefix string) (paths []string) {
		for i := range m.Fields().Len() {
			switch fd, name := m.Fields().Get(i), string(m.Fields().Get(i).Name()); {
			case !slices.Contains(strings.Fields(theirs[m.Name()]), name):
				paths = append(paths, prefix+name)
			case fd.Message() != nil && !fd.IsMap() && fd.Message().ParentFile() == m.ParentFile() && name != "upstreams": // those are put one by one
				paths = append(paths, others(fd.Message(), prefix+name+".")...)
			}
		}
		return paths
	}
	for _, kind := range kinds() {
		m := new(musterv1.Resource).ProtoReflect().Descriptor().Fields().ByNumber(protoreflect.FieldNumber(kind)).Message()
		got, want := slices.Sorted(slices.Values(ownFields(kind))), slices.Sorted(slices.Values(others(m, "")))
		if !slices.Equal(got, want) {
			t.Errorf("%s: ownFields is %v, want %v", m.Name(), got, want)
		}
	}
}
