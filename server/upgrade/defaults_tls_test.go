package upgrade

import (
	"slices"
	"testing"

	musterv1 "github.com/musterhq/muster/proto/muster/v1"
	"github.com/musterhq/muster/resource"
)

func TestChangedDefaults_ListOmittedVerification(t *testing.T) {
	const (
		named = `"scheme": "https", "nodes": [{"host": "a.internal"}]`
		bare  = `"scheme": "https", "nodes": [{"host": "10.0.0.1"}]`
		redis = `"count": 1, "time_window": 1, "policy": `
	)
	for fields, want := range map[string]string{
		`"upstream": {"nodes": []}`:                                                    "",
		`"upstream": {` + named + `}`:                                                  "upstream.tls.verify",
		`"upstream": {` + bare + `, "tls": {"sni": "a.internal"}}`:                     "upstream.tls.verify",
		`"upstream": {` + bare + `, "tls": {"verify": false}}`:                         "",
		`"upstream": {` + bare + `, "tls": {"verify": true}}`:                          "",
		`"upstream": {` + named + `, "tls": {"verify": true}}`:                         "upstream.tls.subject_alt_names",
		`"upstream": {` + named + `, "tls": {"verify": true}, "pass_host": "node"}`:    "",
		`"upstream": {` + named + `, "tls": {"verify": true}}, "hosts": ["shop.test"]`: "",

		`"plugins": {"traffic-split": {"rules": [{"weighted_upstreams": [{"upstream": {` + bare + `}}]}]}}`: "plugins.traffic-split.rules[0].weighted_upstreams[0].upstream.tls.verify",

		`"plugins": {"http-logger": {"uri": "http://logs"}}`:                                   "",
		`"plugins": {"http-logger": {"uri": "https://logs"}}`:                                  "plugins.http-logger.ssl_verify",
		`"plugins": {"http-logger": {"uri": "https://logs", "ssl_verify": false}}`:             "",
		`"plugins": {"http-logger": {"uri": "https://logs", "_meta": {"disable": true}}}`:      "",
		`"plugins": {"loki-logger": {"endpoint_addrs": ["http://a", "https://b"]}}`:            "plugins.loki-logger.ssl_verify",
		`"plugins": {"tcp-logger": {"tls": true}}`:                                             "plugins.tcp-logger.ssl_verify",
		`"plugins": {"syslog": {"tls": false}}`:                                                "",
		`"plugins": {"kafka-logger": {"tls": {}}}`:                                             "plugins.kafka-logger.tls.verify",
		`"plugins": {"proxy-mirror": {"host": "http://a", "others": [{"host": "grpcs://b"}]}}`: "plugins.proxy-mirror.ssl_verify",

		`"plugins": {"limit-count": {` + redis + `"redis", "redis_ssl": true}}`:                                                    "plugins.limit-count.redis_ssl_verify",
		`"plugins": {"limit-count": {` + redis + `"local", "redis_ssl": true}}`:                                                    "",
		`"plugins": {"limit-count": {` + redis + `"redis-cluster", "redis_cluster_ssl": true}}`:                                    "plugins.limit-count.redis_ssl_verify",
		`"plugins": {"limit-count": {` + redis + `"redis-cluster", "redis_cluster_ssl": true, "redis_cluster_ssl_verify": false}}`: "",

		`"plugins": {"serverless-pre-function": {"functions": ["c:ssl_handshake(nil, host, true)"]}}`: "",
		`"plugins": {"serverless-pre-function": {"functions": ["c:ssl_handshake(nil, host)"]}}`:       "plugins.serverless-pre-function.functions[0]: the third argument of ssl_handshake",
	} {
		r, _, problems := resource.DecodeObject(musterv1.Kind_KIND_ROUTE, []byte(`{"id": "a", "uri": "/", `+fields+`}`))
		if len(problems) > 0 {
			t.Fatal(fields, problems)
		}
		var got string
		for _, o := range slices.Concat(unverifiedUpstreams(r), unverifiedServices(r), unverifiedHandshakes(r)) {
			got += o.path
		}
		if got != want {
			t.Errorf("%s: the check lists %q, want %q", fields, got, want)
		}
	}
}
