package plugin

import (
	_ "embed" // the script
	"math"
	"slices"
	"time"

	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

//go:embed limit_text.lua
var limitTextScript string // begins with wire.LimitTextScript

func limitReq() Plugin {
	return Plugin{
		Name: "limit-req",
		Text: `Rate-limits each caller to a number of requests per second. Excess requests get rejected_code with
rejected_msg, or the body "local_rate_limited".

Up to burst requests above the rate pass immediately; with Redis they are delayed, as in API7, unless nodelay
is true. Data planes count separately or together, as for limit-count. On a consumer or a consumer group the
limit applies to their requests to all routes, and replaces the routes' own limit-req.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      limit-req: {rate: 10, burst: 20, key: remote_addr, rejected_code: 429, nodelay: true}
    routes:
      - {name: orders, uris: [/orders/*]}`,
		Position:      accessAt(160),
		ChangesStatus: true,
		Inspects:      countedVariables,
		variables:     limitVariables,
		Environment:   redisEnvironment(),
		Phase:         Limiting,
		SideBySide:    true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"rate": {"type": "number", "minimum": 0.0001, "maximum": 1000000, "description": "Maximum requests per second for each caller."},
				"burst": {"type": "number", "minimum": 0, "maximum": 1000000, "description": "Number of additional requests allowed above the rate."},
				"key_type": {"type": "string", "enum": ["var", "var_combination"], "default": "var", "description": "The type of key: a variable, or a combination such as \"$remote_addr $http_x_tenant\"."},
				"key": {"type": "string", "minLength": 1, "description": "The key that identifies callers, as in limit-count."},
				"nodelay": {"type": "boolean", "default": false, "description": "Whether requests above the rate pass without delay. Without Redis they always do."},
				` + policyFields + `,
				"rejected_msg": {"type": "string", "minLength": 1, "description": "Response message for rejected requests, as in limit-count."}
			},
			"required": ["rate", "burst", "key"]
		}`).onConsumers(),
		Check: func(config Config) resource.Problems {
			return append(checkPolicy(config, 503, 429), limitCountOf(config).checkLocalKey(config)...)
		},
		CheckNew: func(config Config) resource.Problems {
			if fields := config.GetFields(); fields["nodelay"].GetBoolValue() || fields["burst"].GetNumberValue() == 0 || inRedis(config) {
				return append(checkUnusedRedis(config), checkDollarKey(config)...)
			}
			problems := problemAt("nodelay", resource.CodeUnsupported, "requests above the rate are not delayed, but pass up to burst", "write nodelay: true")
			problems[0].Warning = true
			return slices.Concat(problems, checkUnusedRedis(config), checkDollarKey(config))
		},
		// It stands here since limit-count has shared parts, with which it would always be on.
		Filters: []Filter{{Name: wire.LimitText, Config: scripted(), Common: script(limitTextScript, nil)}},
		Compile: func(out *Output, config Config) {
			if isShared(config) {
				compileSharedLimit(out, "limit-req", config)
				return
			}
			c, d := limitCountOf(config), counter(out, wire.RateCounterPrefix)
			if !out.global() {
				d = d.where("of-route", false, presence(ownHeader(ownLimitReq), true))
			}
			out.rejected(c.RejectedText)
			c.compile(out, d, requestBucket(config))
		},
		Identify: compileConsumerLimitReq,
	}
}

func requestBucket(config Config) *typev3.TokenBucket {
	rate, burst := config.GetFields()["rate"].GetNumberValue(), config.GetFields()["burst"].GetNumberValue()
	// Envoy fills buckets every 50 ms at most.
	tokens := math.Ceil(rate / 20)
	return &typev3.TokenBucket{
		MaxTokens:     uint32(max(burst+1, tokens)),
		TokensPerFill: wrapperspb.UInt32(uint32(tokens)),
		FillInterval:  durationpb.New(time.Duration(tokens / rate * float64(time.Second))),
	}
}
