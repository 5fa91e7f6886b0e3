package plugin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/resource"
)

// notKnown is the problem with a plugin that muster does not have.
func (s *Plugins) notKnown(name string) resource.Problem {
	if slices.Contains(absent, name) {
		return resource.Problem{Code: resource.CodeUnsupported, Message: fmt.Sprintf("APISIX has the plugin %s, muster does not yet", name)}
	}
	return resource.Problem{
		Code: resource.CodeUnknown, Message: fmt.Sprintf("unknown plugin %q", name),
		Hint: "known are " + strings.Join(s.Names(), ", "),
	}
}

// withoutEffect says what there is instead of a plugin that muster lacks and that only watches
// requests. Files may have it: without it every request is answered the same. It is ""
// for other plugins.
func (s *Plugins) withoutEffect(name string) string {
	switch {
	case s.byName[name] != nil:
	case slices.Contains(loggers, name):
		return "data planes write every request to stdout, and http-logger or otlp-logger to a collector that can send it on"
	case name == "skywalking":
		return "opentelemetry sends traces to a collector, which can send them on"
	case slices.Contains(watchers, name):
		return "there are metrics and an access log"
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

// absent are the other plugins of APISIX that muster does not have.
var absent = strings.Fields(`
	acl ai ai-aliyun-content-moderation ai-aws-content-moderation ai-prompt-decorator
	ai-prompt-guard ai-prompt-template ai-proxy ai-proxy-multi ai-rag ai-rate-limiting
	ai-request-rewrite attach-consumer-label authz-casbin authz-casdoor aws-lambda
	azure-functions batch-requests body-transformer cas-auth chaitin-waf dubbo-proxy
	echo etcd-logger ext-plugin-post-req ext-plugin-post-resp ext-plugin-pre-req grpc-transcode
	grpc-web http-dubbo jwe-decrypt kafka-proxy lago ldap-auth mcp-bridge mqtt-proxy ocsp-stapling
	openfunction openwhisk public-api saml-auth serverless-post-function
	serverless-pre-function wolf-rbac workflow`)
