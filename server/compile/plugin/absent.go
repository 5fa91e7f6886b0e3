package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// notKnown is the problem with a plugin that muster does not have.
func (s *Plugins) notKnown(name string) resource.Problem {
	for _, a := range absent {
		if slices.Contains(strings.Fields(a.names), name) {
			return resource.Problem{Code: resource.CodeUnsupported, Message: "muster does not support the APISIX plugin " + name, Hint: a.alternative}
		}
	}
	return resource.Problem{
		Code: resource.CodeUnknown, Message: fmt.Sprintf("unknown plugin %q", name),
		Hint: "known plugins are " + strings.Join(s.Names(), ", "),
	}
}

// withoutEffect says what there is instead of a plugin that muster lacks and that only watches
// requests. Files may have it: without it every request is answered the same. It is ""
// for other plugins.
func (s *Plugins) withoutEffect(name string) string {
	switch {
	case s.byName[name] != nil:
	case slices.Contains(loggers, name):
		return "data planes log every request to stdout, and http-logger or otlp-logger can send it to a collector that forwards it"
	case name == "skywalking":
		return "opentelemetry sends traces to a collector, which can forward them"
	case slices.Contains(watchers, name):
		return "use the metrics and the access log"
	}
	return ""
}

// loggers are plugins of APISIX that send logs somewhere, watchers those that tell otherwise what happens.
var (
	loggers = strings.Fields(`
		clickhouse-logger error-log-logger google-cloud-logging loggly rocketmq-logger skywalking-logger sls-logger
		splunk-hec-logging tencent-cloud-cls`)
	watchers = strings.Fields(`datadog inspect log-rotate node-status server-info`)
)

// absent lists the other APISIX plugins that muster does not have, with what to use instead.
var absent = []struct{ names, alternative string }{
	{"acl", "use consumer-restriction, which allows or denies consumers and consumer groups"},
	{
		`ai-aliyun-content-moderation ai-aws-content-moderation ai-prompt-decorator ai-prompt-guard ai-prompt-template
		ai-proxy ai-proxy-multi ai-rag ai-rate-limiting ai-request-rewrite`,
		"run an LLM proxy as the upstream",
	},
	{"ai", "remove it: it only speeds up APISIX's route matching"},
	{"attach-consumer-label", "use proxy-rewrite on the consumer to set headers"},
	{"authz-casbin wolf-rbac", "use opa, or forward-auth with a service that evaluates the policy"},
	{"authz-casdoor cas-auth ldap-auth saml-auth", "use openid-connect with an identity provider that connects to this system, or forward-auth"},
	{"aws-lambda azure-functions openfunction openwhisk", "use the function's HTTP endpoint as the upstream; proxy-rewrite can add a key, but cannot sign requests"},
	{
		"batch-requests body-transformer dubbo-proxy grpc-transcode grpc-web http-dubbo kafka-proxy mcp-bridge",
		"run a proxy that translates the requests as the upstream",
	},
	{"chaitin-waf", "run the WAF in front of the gateway, or use uri-blocker and request-validation"},
	{"echo", "use response-rewrite or mocking"},
	{"etcd-logger lago", "use http-logger with a service that forwards the entries"},
	{
		"ext-plugin-post-req ext-plugin-post-resp ext-plugin-pre-req serverless-post-function serverless-pre-function",
		"data planes do not run custom code: use forward-auth with your own service, proxy-rewrite or response-rewrite",
	},
	{"jwe-decrypt", "use forward-auth with a service that decrypts the token"},
	{"mqtt-proxy", "use a stream route, which proxies MQTT as plain TCP"},
	{"ocsp-stapling", "terminate TLS in front of the gateway, or at the upstream with tls_passthrough"},
	{"public-api", "remove it: muster's plugins have no endpoints to expose"},
	{"workflow", "use a separate route with vars for each case, with mocking or limit-count"},
}
