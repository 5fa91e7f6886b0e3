package convert

import (
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// treatment is what the conversion does with an annotation.
type treatment int

const (
	// carried annotations are converted.
	carried treatment = iota
	// guarding ones are converted too, and close their routes where that fails.
	guarding
	// harmless ones change nothing that clients or backends depend on.
	harmless
	// reported ones are skipped with a note. They do not restrict access.
	reported
	// closing ones close the routes of their object.
	closing
)

// annotation is a row of the table of annotations, which also generates docs/reference/ingress-annotations.md.
type annotation struct {
	// names are separated by spaces. A name that ends with * is a prefix.
	names string
	treatment
	// unless is a value that asks for nothing, and so is harmless.
	unless string
	// note is the documentation and, for what is not converted, the reason in the report.
	note string
}

const (
	nginxDomain  = "nginx.ingress.kubernetes.io"
	legacyDomain = "ingress.kubernetes.io"
	apisixDomain = "k8s.apisix.apache.org"
)

// gatewayAnnotations are the annotations of one gateway.
type gatewayAnnotations struct {
	title string
	// domains are the prefixes of its annotations, with their subdomains. The first gateway that
	// has a domain decides.
	domains []string
	rows    []annotation
}

// annotationTable has every annotation that is known. Others under these domains close their routes, but
// see unknownToNginx. For those under other domains, see withCustomPrefix.
var annotationTable = []gatewayAnnotations{
	{"ingress-nginx", []string{nginxDomain}, nginxAnnotations},
	{"APISIX", []string{apisixDomain}, apisixAnnotations},
	{"Kong", []string{"konghq.com"}, []annotation{
		{"plugins override", closing, "", "Kong's plugin objects are not converted."},
		{"protocols methods headers.* snis client-cert", closing, "", "Kong's conditions and certificates are not converted."},
		{"strip-path", reported, "false", "The path is sent unchanged."},
		{"preserve-host", reported, "true", "The client's Host is sent."},
		{"protocol path path-handling rewrite host-header host-aliases regex-priority retries connect-timeout read-timeout write-timeout https-redirect-status-code upstream-policy", reported, "", "Kong's proxy settings are not converted."},
		{"request-buffering response-buffering tags gatewayclass-unmanaged publish-service", harmless, "", ""},
	}},
	{"Google Cloud", []string{"cloud.google.com"}, []annotation{
		{"backend-config", reported, "", "A BackendConfig, with its IAP and Cloud Armor settings, applies only to Google's load balancers."},
		{"*", harmless, "", ""},
	}},
	{"Other gateways", []string{
		legacyDomain, "nginx.org", "nginx.com", "haproxy.org", "haproxy.com", "haproxy-ingress.github.io", "haproxy.router.openshift.io",
		"projectcontour.io", "contour.heptio.com", "ingress.cilium.io", "ingress.pomerium.io", "higress.io", "zalando.org", "ingress.citrix.com", "getambassador.io",
	}, []annotation{
		{"router.entrypoints router.tls router.tls.certresolver router.tls.domains.* router.priority service.* " +
			"listen-ports certificate-arn ssl-policy ssl-redirect target-type target-group-attributes load-balancer-* group.* subnets tags ip-address-type healthcheck-* success-codes protocol backend-protocol backend-protocol-version " +
			"proxy-connect-timeout proxy-read-timeout proxy-send-timeout client-max-body-size redirect-to-https hsts* ssl-services grpc-services lb-method " +
			"timeout* load-balance response-timeout request-timeout num-retries retry-on upstream-protocol.* max-* health-probe-* loadbalancer-mode",
			reported, "", "Settings of other gateways are not converted."},
		{"scheme", closing, "internet-facing", "An internal load balancer restricts who can connect."},
		{"websocket-services websocket-routes proxy-buffer* backends forwarding-rule https-forwarding-rule target-proxy https-target-proxy url-map redirect-url-map ssl-cert static-ip", harmless, "", ""},
	}},
}

var nginxAnnotations = []annotation{
	{"use-regex", carried, "", "All paths of the host become case-insensitive regular expressions, the longest first. One that RE2 rejects is closed, except for a negative look-ahead after literal text."},
	{"rewrite-target", carried, "", "Implies `use-regex`. A URL redirects with 302. For a query in a path, Envoy needs an agent. A final `?`, or variables other than `$1` to `$9`, close the route."},
	{"app-root server-alias x-forwarded-prefix", carried, "", "Aliases that are regular expressions are reported."},
	{"upstream-vhost", carried, "", "May contain `$service_name`, `$service_port`, `$namespace` and `$ingress_name`."},
	{"ssl-redirect force-ssl-redirect", carried, "", "GET and HEAD get 301, other methods 308. ACME challenges are exempt."},
	{"permanent-redirect permanent-redirect-code temporal-redirect temporal-redirect-code from-to-www-redirect", carried, "", ""},
	{"enable-cors cors-allow-origin cors-allow-methods cors-allow-headers cors-expose-headers cors-allow-credentials cors-max-age", carried, "", "With the origin `*`, browsers cannot read responses to requests with credentials, as with nginx."},
	{"custom-headers", carried, "", "In a cluster, the ConfigMap must be in the Ingress's namespace. Entries with several lines, or beyond 16 KiB in all, are reported."},
	{"canary canary-by-header canary-by-header-value canary-by-header-pattern canary-by-cookie canary-weight canary-weight-total", carried, "", "A canary inherits all other annotations from the main Ingress. In a cluster, both must be in one namespace. `auth-tls-secret` on the canary alone closes its paths. In a cluster, the main backend serves while the canary has no ready pod."},
	{"backend-protocol", carried, "", "`FCGI` and `AJP` close the routes."},
	{"proxy-connect-timeout proxy-send-timeout proxy-read-timeout", carried, "", "The defaults are 5, 60 and 60 seconds. The larger of the last two applies to both."},
	{"proxy-next-upstream proxy-next-upstream-tries", carried, "", "Retries on status codes are reported."},
	{"proxy-body-size", carried, "", "There is no limit by default. Bodies are streamed."},
	{"proxy-ssl-secret proxy-ssl-verify proxy-ssl-name", carried, "", "A missing Secret closes the routes. Without `proxy-ssl-verify`, the certificates of pods are not verified, and that of an ExternalName outside the cluster is."},
	{"load-balance", carried, "", "`ewma` becomes least connections."},
	{"upstream-hash-by", carried, "", "Takes the [variables](variables.md) that can be hashed."},
	{"affinity session-cookie-name session-cookie-path session-cookie-domain session-cookie-max-age session-cookie-expires session-cookie-samesite session-cookie-secure", carried, "", "Consistent hashing of a generated cookie."},
	{"limit-rps limit-rpm limit-burst-multiplier limit-connections limit-allowlist limit-whitelist", carried, "", "Each data plane counts separately. `limit-connections` is enforced only if Envoy has an agent."},
	{"mirror-target", carried, "", "The copy keeps the request's path. The certificate of a server outside the cluster is verified."},

	{"allowlist-source-range whitelist-source-range denylist-source-range", guarding, "", "The deny list takes precedence."},
	{"auth-url auth-method auth-signin auth-signin-redirect-param auth-response-headers auth-request-redirect auth-always-set-cookie", guarding, "", "`$host` in the host of `auth-url` needs a rule with an exact host, and `$scheme` the redirect to HTTPS. ACME challenges are exempt. The certificate of a service outside the cluster is verified, unless `k8s.apisix.apache.org/auth-ssl-verify` is `false`."},
	{"auth-proxy-set-headers", guarding, "", "In a cluster, the ConfigMap must be in the Ingress's namespace. An entry with several lines, or beyond 16 KiB in all, closes the routes."},
	{"enable-global-auth", guarding, "", "There is no global authentication, so `true` without `auth-url` closes the routes."},
	{"auth-type auth-secret auth-secret-type auth-realm", guarding, "", "`basic` with bcrypt or apr1 hashes. Other hashes and `digest` close the routes. ACME challenges are exempt."},
	{"auth-tls-secret auth-tls-verify-client auth-tls-verify-depth auth-tls-match-cn auth-tls-pass-certificate-to-upstream", guarding, "", "Apply to the whole host. With `optional`, no certificate is requested and backends get `ssl-client-verify: NONE`. A revocation list closes the host."},
	{"ssl-passthrough", guarding, "false", "TLS ends at the data plane, with a note or an Event: clients get the host's certificate, and the backend gets no client certificates. It needs `backend-protocol: HTTPS` or `GRPCS` and no `proxy-ssl-secret`, and otherwise closes the host. Other paths of the host need the same, except ACME challenges and those of the host's namespace if that is another. A mirror closes the routes."},
	{"configuration-snippet server-snippet auth-snippet", guarding, "", "See [Snippets](#snippets)."},

	{"proxy-buffering proxy-buffer-size proxy-buffers-number proxy-busy-buffers-size proxy-max-temp-file-size proxy-request-buffering client-body-buffer-size", harmless, "", "Requests and responses are streamed."},
	{"auth-cache-key auth-cache-duration auth-keepalive auth-keepalive-requests auth-keepalive-share-vars auth-keepalive-timeout", harmless, "", "Every request is checked, over pooled connections."},
	{"proxy-http-version connection-proxy-header service-upstream http2-push-preload proxy-next-upstream-timeout proxy-ssl-server-name ssl-prefer-server-ciphers session-cookie-change-on-failure", harmless, "", "Data planes manage their connections themselves."},
	{"preserve-trailing-slash use-port-in-redirects relative-redirects", harmless, "", "Redirects keep the path and use the default ports."},
	{"enable-rewrite-log modsecurity-transaction-id opentelemetry-operation-name opentelemetry-trust-incoming-span disable-proxy-intercept-errors fastcgi-index fastcgi-params-configmap upstream-hash-by-subset-size", harmless, "", "They only tune nginx's logs, or a feature that is reported or closes."},
	{"secure-backends grpc-backend add-base-url base-url-scheme session-cookie-hash websocket-services enable-opentracing opentracing-trust-incoming-span enable-influxdb influxdb-*", harmless, "", "Current versions of ingress-nginx ignore them."},

	{"satisfy", reported, "all", "Clients must pass all access controls, not only one."},
	{"auth-tls-error-page", reported, "", "Clients without a valid certificate are rejected without a redirect."},
	{"affinity-mode", reported, "balanced", "Some sessions move when endpoints change."},
	{"affinity-canary-behavior", reported, "sticky", "Sessions stay with their endpoint."},
	{"session-cookie-conditional-samesite-none", reported, "false", "All browsers get the same cookie."},
	{"upstream-hash-by-subset", reported, "false", "Each key maps to one endpoint."},
	{"custom-http-errors default-backend", reported, "", "Clients get the original error response."},
	{"proxy-cookie-domain proxy-cookie-path proxy-redirect-from proxy-redirect-to", reported, "off", "Set-Cookie and Location headers are not rewritten."},
	{"limit-rate limit-rate-after", reported, "0", "Bandwidth is not limited."},
	{"ssl-ciphers proxy-ssl-ciphers proxy-ssl-protocols proxy-ssl-verify-depth", reported, "", "The data plane's TLS defaults apply."},
	{"mirror-host", reported, "", "The copy's Host cannot be set."},
	{"mirror-request-body", reported, "on", "The copy includes the body."},
	{"enable-access-log", reported, "true", "The access log is configured for the whole group."},
	{"enable-opentelemetry", reported, "false", "Use the opentelemetry plugin."},
	{"stream-snippet", reported, "", "Use a TCPRoute or a stream route."},
	{"client-max-body-size hsts hsts-* ssl-protocols use-forwarded-headers enable-underscores-in-headers keep-alive proxy-stream-timeout", reported, "", "This is not an annotation of ingress-nginx, which ignores it too."},

	{"enable-modsecurity enable-owasp-core-rules modsecurity-snippet", closing, "false", "There is no web application firewall."},
}

var apisixAnnotations = []annotation{
	{"use-regex", carried, "", "`ImplementationSpecific` paths become regular expressions, which may match anywhere in the path."},
	{"rewrite-target rewrite-target-regex rewrite-target-regex-template", carried, "", "`rewrite-target` takes precedence. What `proxy-rewrite` refuses closes the routes."},
	{"enable-websocket http-to-https http-redirect http-redirect-code", carried, "", ""},
	{"enable-response-rewrite response-rewrite-status-code response-rewrite-body response-rewrite-body-base64 response-rewrite-add-header response-rewrite-set-header response-rewrite-remove-header", carried, "", ""},
	{"svc-namespace", carried, "", "In a cluster, another namespace than the Ingress's closes the routes."},
	{"upstream-scheme upstream-retries upstream-connect-timeout upstream-read-timeout upstream-send-timeout", carried, "", ""},
	{"enable-cors cors-allow-origin cors-allow-headers cors-allow-methods", carried, "", ""},
	{"allowlist-source-range blocklist-source-range", guarding, "", ""},
	{"auth-type auth-uri auth-ssl-verify auth-request-headers auth-upstream-headers auth-client-headers", guarding, "", ""},
	{"plugin-config-name", guarding, "", "The ApisixPluginConfig must be in the Ingress's namespace."},
	{"enable-csrf csrf-key", guarding, "", ""},
	{"http-allow-methods http-block-methods", guarding, "", "Other methods get 405. With both, only the first applies."},
}

// rowOf returns the row of an annotation's full name. That of an unknown one has no names.
func rowOf(fullName string) annotation {
	domain, name, _ := strings.Cut(strings.ToLower(fullName), "/")
	exact := fullName == strings.ToLower(fullName) // names are case-sensitive
	if domain == legacyDomain && exact {           // the prefix of early versions of ingress-nginx
		if row, found := rowIn(nginxAnnotations, name); found {
			return row
		}
	}
	for _, g := range annotationTable {
		for _, known := range g.domains {
			if rest, found := strings.CutSuffix(domain, known); !found || (rest != "" && !strings.HasSuffix(rest, ".")) {
				continue
			}
			if row, found := rowIn(g.rows, name); found && exact {
				return row
			}
			if domain == nginxDomain {
				return unknownToNginx(name)
			}
			return annotation{treatment: closing, note: "It is unknown, and may restrict access."}
		}
	}
	return annotation{treatment: harmless}
}

// unknownToNginx returns the row of a name that ingress-nginx does not have. It restricts nobody there, but closes its
// routes if its author meant an access control: one of APISIX's, or one that it misspells, contains, reorders or abbreviates.
func unknownToNginx(name string) annotation {
	words := func(name string) []string {
		return strings.FieldsFunc(name, func(c rune) bool { return c == '-' || c == '_' || c == '.' })
	}
	letters, sorted := strings.Join(words(name), ""), slices.Sorted(slices.Values(words(name)))
	var guards []string
	for _, row := range nginxAnnotations {
		if row.treatment == guarding || row.treatment >= closing {
			guards = append(guards, strings.Fields(row.names)...)
		}
	}
	meant := resource.Nearest(name, guards)
	for _, guard := range guards {
		if parts := words(guard); meant == "" && (strings.Contains(letters, strings.Join(parts, "")) || slices.Equal(sorted, slices.Sorted(slices.Values(parts)))) {
			meant = guard
		}
	}
	if row, _ := rowIn(apisixAnnotations, name); row.treatment == guarding {
		meant = apisixDomain + "/" + name
	}
	if meant != "" {
		return annotation{treatment: closing, note: "It is unknown, and may be meant as " + meant + "."}
	}
	if guardWord.MatchString(strings.Join(words(name), "-")) && !slices.Contains(words(name), "limit") { // a limit's list exempts clients
		return annotation{treatment: closing, note: "It is unknown, and may be meant as an access control."}
	}
	return annotation{treatment: reported, note: "This is not an annotation of ingress-nginx, which ignores it too."}
}

// guardWord matches the words that tell ingress-nginx's access controls from its other annotations.
var guardWord = regexp.MustCompile(`auth(?:\b|entic|oriz)|\bauth(?:[^o]|$)|(?:white|allow|deny|black|block)-?list|source-?range|modsecurity|owasp|snippet`)

func rowIn(rows []annotation, name string) (annotation, bool) {
	for _, row := range rows {
		for known := range strings.FieldsSeq(row.names) {
			if start, open := strings.CutSuffix(known, "*"); known == name || (open && strings.HasPrefix(name, start)) {
				return row, true
			}
		}
	}
	return annotation{}, false
}

// treatmentOf returns what to do with an annotation of an object of a kind, and why.
func treatmentOf(kind, name, text string) (treatment, string) {
	row, text := rowOf(name), strings.TrimSpace(text)
	switch {
	case kind == "Ingress" && row == annotation{treatment: harmless}:
		return withCustomPrefix(name, text)
	case row.names != "" && (row.treatment >= reported || row.unless != "") && (text == "" || strings.EqualFold(text, row.unless)):
		return harmless, ""
	case kind != "Ingress" && row.treatment == carried:
		return reported, "it applies only to Ingresses"
	case kind != "Ingress" && row.treatment == guarding:
		return closing, "it applies only to Ingresses"
	case row.treatment < reported:
		return row.treatment, ""
	}
	reason := strings.TrimSuffix(row.note, ".")
	if first, _, _ := strings.Cut(reason, " "); !strings.ContainsAny(first, "'-") { // not a name
		reason = strings.ToLower(reason[:1]) + reason[1:]
	}
	return row.treatment, reason
}

// withCustomPrefix returns the treatment of an annotation under an unknown prefix. With the name of one of
// ingress-nginx it may be meant for it, whose prefix is configurable.
func withCustomPrefix(fullName, text string) (treatment, string) {
	const reason = "its prefix is unknown, and its name is that of an annotation of ingress-nginx"
	_, name, _ := strings.Cut(fullName, "/")
	switch row, found := rowIn(nginxAnnotations, name); {
	case !found || text == "" || strings.EqualFold(text, row.unless):
	case row.treatment == guarding || row.treatment >= closing:
		return closing, reason
	case row.treatment == carried:
		return reported, reason
	}
	return harmless, ""
}

// refusal is why an annotation or a field closes routes.
type refusal struct {
	name, reason string
	from         *value
}

// review reports the annotations of an object that are skipped, and returns those that close its
// routes. For an Ingress, call it after the conversion: an access control that nothing has read closes too.
func (k *kubernetes) review(m *manifest) (refusals []refusal) {
	for _, a := range m.get("metadata", "annotations").fields() {
		used := a.read
		_, isText := a.plain().(string)
		domain, name, _ := strings.Cut(a.name, "/")
		switch t, reason := treatmentOf(m.kind, a.name, a.text()); {
		case !isText && !a.empty() && a.text() == "" && rowOf(a.name).treatment != harmless:
			refusals = append(refusals, refusal{name, "its value is not a string", a.value})
		case t == reported:
			k.left(a.value, "is skipped: "+reason, "")
		case t >= closing:
			refusals = append(refusals, refusal{name, reason, a.value})
		case t == carried && !used && !a.empty() && domain != nginxDomain && domain != apisixDomain:
			k.left(a.value, "is skipped: ingress-nginx ignores this prefix", "")
		case t == guarding && !used && !a.empty():
			refusals = append(refusals, refusal{name, "the annotation that it belongs to is missing, or another one contradicts it", a.value})
		}
	}
	return refusals
}
