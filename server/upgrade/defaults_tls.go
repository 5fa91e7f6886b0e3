package upgrade

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/server/compile/plugin"
)

// unverifiedUpstreams finds the upstreams with TLS that leave verification, or the name to verify, to the default.
func unverifiedUpstreams(r *musterv1.Resource) (omissions []omission) {
	hasHosts := len(r.GetRoute().GetHosts())+len(r.GetService().GetHosts()) > 0
	upstreams := upstreamsOf(r)
	for _, path := range slices.Sorted(maps.Keys(upstreams)) {
		u := upstreams[path]
		tls, at := u.GetTls(), strings.TrimPrefix(path+".tls", ".")
		sendsHost := u.GetScheme() != "tls" && (u.GetPassHost() == "" || u.GetPassHost() == "pass")
		named := tls.GetSni() != "" || len(tls.GetSubjectAltNames()) > 0
		switch {
		case !resource.UsesTLS(u):
		case tls == nil || tls.Verify == nil:
			omissions = append(omissions, omission{
				path: at + ".verify", effect: "will verify the certificates of its nodes",
				remedy: "Add tls: {verify: true, subject_alt_names: [NAME]} to each upstream with TLS, and ca if the CA is private. To accept any certificate, add tls: {verify: false}.",
			})
		case tls.GetVerify() && sendsHost && !named && !hasHosts && resource.HasServerName(u):
			omissions = append(omissions, omission{
				path: at + ".subject_alt_names", effect: "will require the names of its nodes in their certificates, instead of the request's Host",
				remedy: "Add the names that the certificates have, as tls: {subject_alt_names: [NAME]}.",
			})
		}
	}
	return omissions
}

// upstreamsOf returns the upstreams that an object defines, by path.
func upstreamsOf(r *musterv1.Resource) map[string]*musterv1.Upstream {
	all := map[string]*musterv1.Upstream{"": r.GetUpstream()}
	for _, u := range []*musterv1.Upstream{r.GetRoute().GetUpstream(), r.GetService().GetUpstream(), r.GetStreamRoute().GetUpstream()} {
		if u != nil {
			all["upstream"] = u
		}
	}
	for i, u := range r.GetService().GetUpstreams() {
		all[fmt.Sprintf("upstreams[%d]", i)] = u
	}
	for path, inline := range plugin.InlineUpstreams(resource.RequestPlugins(r)["traffic-split"]) {
		text, _ := inline.MarshalJSON() // an upstream that cannot be read is not served
		decoded, _, _ := resource.DecodeObject(musterv1.Kind_KIND_UPSTREAM, text)
		all["plugins.traffic-split."+path] = decoded.GetUpstream()
	}
	return all
}

// unverifiedServices finds the plugins that connect with TLS, and that accepted any certificate by default.
func unverifiedServices(r *musterv1.Resource) (omissions []omission) {
	for name, config := range pluginsOf(r) {
		field, caField := omittedVerification(name, config.GetFields())
		if field == "" || (plugin.Configured{Config: config}).Disabled() {
			continue
		}
		remedy := fmt.Sprintf("Add %s: true, or %[1]s: false to accept any certificate. A private CA needs false until the upgrade, and then %s.", field, caField)
		if name == "proxy-mirror" {
			remedy += " 0.7 stores the field, and warns that it has no effect."
		}
		omissions = append(omissions, omission{
			path: "plugins." + name + "." + field, effect: "will verify the certificate of the server that its " + name + " connects to", remedy: remedy,
		})
	}
	return omissions
}

// omittedVerification returns the field that a plugin with TLS leaves out, if any, and its field for a CA.
func omittedVerification(name string, fields map[string]*structpb.Value) (field, caField string) {
	var omitted bool
	field, caField = "ssl_verify", "ssl_ca"
	switch name {
	case "http-logger":
		omitted = fields[field] == nil && mayUseTLS(fields["uri"])
	case "loki-logger":
		omitted = fields[field] == nil && slices.ContainsFunc(fields["endpoint_addrs"].GetListValue().GetValues(), mayUseTLS)
	case "tcp-logger", "syslog":
		omitted = fields[field] == nil && fields["tls_verify"] == nil && fields["tls"].GetBoolValue()
	case "kafka-logger":
		field, caField = "tls.verify", "tls.ca"
		omitted = fields["tls"] != nil && fields["tls"].GetStructValue().GetFields()["verify"] == nil
	case "proxy-mirror":
		omitted = fields[field] == nil && mayUseTLS(fields["host"])
		for _, other := range fields["others"].GetListValue().GetValues() {
			if missing, _ := omittedVerification(name, other.GetStructValue().GetFields()); missing != "" {
				omitted = true
			}
		}
	case "limit-count", "limit-req", "limit-conn":
		field, caField = "redis_ssl_verify", "redis_ssl_ca"
		omitted = omitsRedisVerification(fields)
	}
	if !omitted {
		return "", ""
	}
	return field, caField
}

func omitsRedisVerification(fields map[string]*structpb.Value) bool {
	policy := fields["policy"].GetStringValue()
	usesTLS, chosen := fields["redis_ssl"].GetBoolValue(), fields["redis_ssl_verify"] != nil
	if policy == "redis-cluster" {
		usesTLS, chosen = usesTLS || fields["redis_cluster_ssl"].GetBoolValue(), chosen || fields["redis_cluster_ssl_verify"] != nil
	}
	return strings.HasPrefix(policy, "redis") && usesTLS && !chosen
}

// mayUseTLS reports whether a URL has TLS, or is a secret whose scheme the check cannot see.
func mayUseTLS(url *structpb.Value) bool {
	scheme, _, _ := strings.Cut(strings.ToLower(url.GetStringValue()), "://")
	return scheme == "https" || scheme == "grpcs" || resource.IsSecretRef(url.GetStringValue())
}

// shortHandshake matches a call of resty.http's ssl_handshake without its third argument.
var shortHandshake = regexp.MustCompile(`ssl_handshake\s*\((?:[^,()]*,)?[^,()]*(?:,\s*nil\s*)?\)`)

// unverifiedHandshakes finds the Lua code that begins TLS without saying whether to verify.
func unverifiedHandshakes(r *musterv1.Resource) (omissions []omission) {
	for _, source := range resource.Sources(r) {
		if shortHandshake.MatchString(source.Text) {
			omissions = append(omissions, omission{
				path: source.Path + ": the third argument of ssl_handshake", effect: "will verify the certificates of the servers that its Lua code calls",
				remedy: "Pass true, or false to accept any certificate.",
			})
		}
	}
	return omissions
}
