package convert

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/musterhq/muster/internal/catalog"
	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

// Timeouts in seconds: that of an upstream without any, and ingress-nginx's for connecting. With the first, a pod on
// a dead node would hold requests for a minute before another is tried.
const usualTimeout, connectTimeout = 60, 5

// serviceOf returns the name and port of a backend's Service.
func serviceOf(backend *value) (name string, port *value) {
	service := backend.get("service")
	return cmp.Or(service.get("name").text(), backend.get("serviceName").text()),
		cmp.Or(service.get("port", "number"), service.get("port", "name"), backend.get("servicePort"))
}

// ingressNode returns the node of a backend, nil if it is not known.
func (k *kubernetes) ingressNode(i ingress, backend *value) *musterv1.Node {
	name, port := serviceOf(backend)
	if name == "" {
		k.left(cmp.Or(backend, i.value), "specifies no Service: its requests get 503", "")
		backend.plain()
		return nil
	}
	if i.nginx {
		port = k.nginxPort(k.backendNamespace(i), name, port)
	}
	return k.node(k.backendNamespace(i), name, port, backend)
}

// ingressUpstream gives a route the upstream for a backend.
func (k *kubernetes) ingressUpstream(i ingress, r *kubeRoute, settings *musterv1.Upstream, backend *value) {
	service, port := serviceOf(backend)
	namespace, appProtocol := k.backendNamespace(i), ""
	if i.apisix {
		appProtocol = k.servicePort(namespace, service, port).get("appProtocol").text()
	}
	if isWebSocket(appProtocol) {
		r.EnableWebsocket = proto.Bool(true)
	}
	// Annotations take precedence. As in APISIX, a policy for one port does not apply to Ingresses.
	r.Upstream = k.backendSettings(namespace, service, "", appProtocol)
	timeout := proto.CloneOf(r.Upstream.GetTimeout())
	if i.note("backend-protocol", "upstream-scheme") != nil {
		r.Upstream.Scheme = ""
	}
	proto.Merge(r.Upstream, settings)
	if timeout != nil && !slices.ContainsFunc([]string{"connect", "send", "read"}, func(of string) bool { return i.note("proxy-"+of+"-timeout", "upstream-"+of+"-timeout") != nil }) {
		r.Upstream.Timeout = timeout
	}
	if node := k.ingressNode(i, backend); node != nil {
		r.Upstream.Nodes = []*musterv1.Node{node}
	}
	k.refuse(r.GetPlugins(), resource.WhereRoute, k.serviceRefusals(namespace, service, backend))
	vhost := i.note("upstream-vhost")
	switch host := i.expand(strings.TrimSpace(vhost.text()), backend); {
	case slices.Contains([]string{"", "host", "http_host"}, strings.Trim(host, "${}")) && (host == "" || host[0] == '$'):
	case strings.Contains(host, "$"):
		k.closeRoute(r.Route, "upstream-vhost can have only the variables $service_name, $service_port, $namespace and $ingress_name", vhost)
	default:
		r.Upstream.PassHost, r.Upstream.UpstreamHost = "rewrite", host
	}
}

// upstreamSettings returns how the backends of an Ingress are reached. to are the plugins of its service.
func (k *kubernetes) upstreamSettings(i ingress, to plugins) *musterv1.Upstream {
	up := &musterv1.Upstream{}
	protocol := i.note("backend-protocol", "upstream-scheme")
	switch scheme := strings.ToLower(strings.TrimSpace(protocol.text())); scheme {
	case "", "http":
	case "auto_http":
		k.left(protocol, "becomes HTTP, also for clients that use HTTPS", "")
	case "https", "grpc", "grpcs":
		up.Scheme = scheme
	default:
		k.close(to, resource.WhereService, "backend-protocol", "only HTTP and gRPC are supported", protocol)
	}
	t := &musterv1.Timeout{
		Connect: durationOf(i.note("proxy-connect-timeout", "upstream-connect-timeout")),
		Send:    cmp.Or(durationOf(i.note("proxy-send-timeout", "upstream-send-timeout")), usualTimeout),
		Read:    cmp.Or(durationOf(i.note("proxy-read-timeout", "upstream-read-timeout")), usualTimeout),
	}
	if i.nginx {
		t.Connect = cmp.Or(t.Connect, connectTimeout)
	}
	if t.Connect = cmp.Or(t.Connect, usualTimeout); t.Connect != usualTimeout || t.Send != usualTimeout || t.Read != usualTimeout {
		up.Timeout = t
	}
	k.retries(i, up)
	k.backendTLS(i, to, up)
	k.balancing(i, to, up)
	return up
}

func (k *kubernetes) retries(i ingress, up *musterv1.Upstream) {
	if retries := i.note("upstream-retries"); retries != nil {
		up.Retries = proto.Int32(int32(retries.number(0)))
	}
	if tries := int32(i.note("proxy-next-upstream-tries").number(0)); tries > 0 {
		up.Retries = proto.Int32(tries - 1)
	}
	cases := i.note("proxy-next-upstream")
	for name := range strings.FieldsSeq(cases.text()) {
		if name == "off" {
			up.Retries = proto.Int32(0)
		} else if name != "error" && name != "timeout" {
			k.left(cases, "is converted without "+name+": only connection failures are retried", "")
		}
	}
}

// backendTLS converts the proxy-ssl annotations.
func (k *kubernetes) backendTLS(i ingress, to plugins, up *musterv1.Upstream) {
	if !isTLS(up.GetScheme()) {
		return
	}
	tls := &musterv1.UpstreamTls{Sni: i.note("proxy-ssl-name").text()}
	if verify := i.note("proxy-ssl-verify").text(); verify == "on" || verify == "off" {
		tls.Verify = new(verify == "on")
	}
	if ref := i.note("proxy-ssl-secret"); ref != nil {
		entries, found := k.entries(i, "Secret", ref)
		if !found {
			k.close(to, resource.WhereService, "proxy-ssl-secret", "its Secret is not in the files", ref)
		}
		tls.ClientCert, tls.ClientKey = entries["tls.crt"], entries["tls.key"]
		if tls.GetVerify() {
			tls.Ca = entries["ca.crt"]
		}
	}
	if proto.Size(tls) > 0 {
		up.Tls = tls
	}
}

// balancing converts affinity, upstream-hash-by and load-balance, of which the first applies.
func (k *kubernetes) balancing(i ingress, to plugins, up *musterv1.Upstream) {
	affinity, hash, algorithm := i.note("affinity"), i.note("upstream-hash-by"), i.note("load-balance")
	if affinity != nil && affinity.text() != "cookie" {
		affinity.expect("cookie")
	}
	switch {
	case affinity.text() == "cookie":
		config := map[string]any{}
		for field, name := range map[string]string{"path": "session-cookie-path", "domain": "session-cookie-domain"} {
			if text := i.note(name).text(); text != "" {
				config[field] = text
			}
		}
		if mode := strings.ToLower(i.note("session-cookie-samesite").text()); mode != "" {
			config["same_site"] = strings.ToUpper(mode[:1]) + mode[1:]
		}
		if age := cmp.Or(i.note("session-cookie-max-age"), i.note("session-cookie-expires")); age != nil {
			config["max_age"] = age.number(0)
		}
		if i.flag(false, "session-cookie-secure") || config["same_site"] == "None" { // browsers drop it otherwise
			config["secure"] = true
		}
		k.add(to, resource.WhereService, "affinity-cookie", config, affinity)
		up.Type, up.HashOn, up.Key = "chash", "cookie", cmp.Or(i.note("session-cookie-name").text(), "INGRESSCOOKIE")
	case hash != nil:
		// Text between the variables does not change which requests share an endpoint.
		var key string
		for _, written := range variable.FindAllString(i.expand(hash.text(), nil), -1) {
			name := strings.Trim(written, "${}")
			key += "$" + name
			if !catalog.VariableNamed(name).UsableIn(catalog.InHashKeys) {
				k.left(hash, "is skipped: $"+name+" cannot be hashed", "")
				return
			}
		}
		if key == "" {
			hash.expect("a text with variables")
			return
		}
		up.Type, up.HashOn, up.Key = "chash", "vars_combinations", key
	case algorithm.text() == "ewma":
		up.Type = "least_conn"
		k.left(algorithm, "becomes least connections", "")
	case algorithm.text() != "round_robin":
		algorithm.expect("round_robin or ewma")
	}
}
