package gateway

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

func TestRateLimit_BucketsSurviveAMoveIntoAndOutOfAChain(t *testing.T) {
	const prefix = `"@type":"type.googleapis.com/envoy.extensions.`
	filter := func(name, status string) string {
		return `{` + prefix + `filters.http.local_ratelimit.v3.LocalRateLimit","statPrefix":"` + name + `","status":{"code":` + status + `},
			"filterEnabled":{"defaultValue":{"numerator":100}},"filterEnforced":{"defaultValue":{"numerator":100}},
			"descriptors":[{"entries":[{"key":"generic_key","value":"` + name + `"}],"tokenBucket":{"maxTokens":1,"fillInterval":"3600s"}}]}`
	}
	a, b := filter("a", "503"), filter("b", "429")
	both := `{` + prefix + `common.matching.v3.ExtensionWithMatcher","extensionConfig":{"name":"c","typedConfig":{` + prefix + `filters.http.composite.v3.Composite"}},
		"xdsMatcher":{"onNoMatch":{"action":{"name":"a","typedConfig":{` + prefix + `filters.http.composite.v3.ExecuteFilterAction",
		"filterChain":{"typedConfig":[{"name":"a","typedConfig":` + a + `},{"name":"b","typedConfig":` + b + `}]}}}}}}`
	shard := func(config string) named {
		return res("limit-count", fromJSON(&corev3.TypedExtensionConfig{}, `{"name":"limit-count","typedConfig":`+config+`}`))
	}
	limited := func(name string) string {
		return with("/"+name, `"limit-count":`+on, `,"rateLimits":[{"actions":[{"genericKey":{"descriptorValue":"`+name+`"}}]}]`)
	}
	l := filterLab(t, shard(a), catchAll(limited("a"), limited("b")))
	for i, step := range []struct {
		config string
		a, b   int
	}{{a, 200, 200}, {both, 503, 200}, {both, 503, 429}, {b, 200, 429}} {
		l.apply(shard(step.config))
		if a, b := l.do("GET", "/a").status, l.do("GET", "/b").status; a != step.a || b != step.b {
			t.Errorf("step %d: got %d and %d, want %d and %d", i, a, b, step.a, step.b)
		}
	}
}
