package plugin

import (
	"regexp"
	"strings"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// keyAuth becomes many of Envoy's api_key_auth filters, each with the credentials of a
// shard, and one that chooses among them: see key_auth_shards.go.
func keyAuth() Plugin {
	schemas := onRequests(`{
		"type": "object",
		"properties": {
			"header": {"type": "string", "default": "apikey", "minLength": 1, "description": "The header that contains the key."},
			"query": {"type": "string", "default": "apikey", "minLength": 1, "description": "The query parameter to use if the header is missing."},
			"hide_credentials": {"type": "boolean", "default": true, "description": "Whether the key is removed before the request goes upstream."},
			"header_name": {"x-ignored": "the field is header"},
			"anonymous_consumer": `+anonymousSchema+`,
			"realm": {"type": "string", "default": "key", "pattern": "`+realmPattern+`", "description": "The realm in the WWW-Authenticate header of rejections. With an empty one the header is not sent."}
		}
	}`).on(`{
		"type": "object",
		"properties": {
			"key": {"type": "string", "minLength": 1, "x-secret": true, "description": "The API key. Must be unique among the group's consumers."}
		},
		"required": ["key"]
	}`, resource.WhereConsumer, resource.WhereCredential)
	return Plugin{
		Name: "key-auth",
		Text: `Requires a consumer's API key. A request with a missing or invalid key gets 401 with the body "Client
authentication failed."

The consumer's name is sent upstream in X-Consumer-Username. The header takes precedence over the query
parameter, also if it is empty, and its whole value is the key. A query parameter that is repeated or has an
unescaped + gets 401.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    plugins:
      key-auth: {header: X-API-Key}
    routes:
      - {name: orders, uris: [/orders/*]}
consumers:
  - username: alice
    credentials:
      - {name: main, type: key-auth, config: {key: a-long-random-text}}`,
		Position: rewriteAt(140),
		Inspects: beforeRewrites,
		Phase:    Authentication,
		Schemas:  schemas,
		Check:    checkKeyNames,
		CheckNew: func(config Config) resource.Problems { return append(checkKey(config), checkAnonymous(config)...) },
		Filters:  append([]Filter{{Name: keySourceFilter, Config: usualKeySource()}, {Name: "key-auth"}}, lateRemovers()...),
		Shared:   keyResources(),
		Compile:  compileKeyAuth,
		Identify: func(out *Output, username string, config Config) {
			out.credential(config.GetFields()["key"].GetStringValue(), username, "key-auth.key")
		},
	}
}

// usualKeyName is the default of the header and of the query parameter.
const usualKeyName = "apikey"

func compileKeyAuth(out *Output, config Config) {
	var c keyAuthConfig
	config.decode(&c)
	usual := keyAuthConfig{Header: usualKeyName, Query: usualKeyName, HideCredentials: true, Realm: "key"}
	demanded := credentials{keys: &c, anonymous: c.Anonymous, challenge: challenge("apikey", c.Realm)}
	if c != usual || out.global() {
		out.authenticate(demanded)
		return
	}
	if out.authenticates() {
		out.addConflict("", twoAuthentications, "remove one")
	}
	out.enable("key-auth", nil)
	out.enable(keySourceFilter, nil)
	out.shareExpressions(demanded)
}

// checkKeyNames refuses names that Envoy's substitution formats cannot hold, and keys that could
// be mistaken for another kind of credential.
func checkKeyNames(config Config) resource.Problems {
	var problems resource.Problems
	fields := config.GetFields()
	for _, prefix := range reservedPrefixes() {
		if config.schema.Properties["key"] != nil && strings.HasPrefix(fields["key"].GetStringValue(), prefix) {
			return problemAt("key", resource.CodeInvalid, "begins with a space and a reserved word", "choose another key")
		}
	}
	switch name := fields["header"].GetStringValue(); {
	case name == "":
	case !headerName.MatchString(name):
		problems = append(problems, problemAt("header", resource.CodeInvalid, "not a valid header name", "")...)
	case strings.ContainsAny(name, "%"), strings.HasPrefix(strings.ToLower(name), wire.PrivateHeaderPrefix), strings.EqualFold(name, "host"):
		problems = append(problems, problemAt("header", resource.CodeUnsupported, "a key in this header is not supported", "the name must not contain %, begin with x-muster- or be Host")...)
	}
	if name := fields["query"].GetStringValue(); strings.ContainsAny(name, "%)\x00\r\n") {
		problems = append(problems, problemAt("query", resource.CodeUnsupported, "a key in this query parameter is not supported", "the name must not contain %, ) or a line break")...)
	}
	return problems
}

// checkKey refuses keys that no header can carry.
func checkKey(config Config) resource.Problems {
	key := config.GetFields()["key"].GetStringValue()
	switch fault := resource.HeaderFault(key); {
	case strings.TrimSpace(key) != key:
		return problemAt("key", resource.CodeInvalid, "begins or ends with a space or line break, which no client can send", "remove it; in YAML, quote the value or use `|-`")
	case fault != "":
		return problemAt("key", resource.CodeInvalid, fault, "")
	case resource.IsReference(key):
		return unresolved("key")
	case strings.Contains(key, " "):
		return difference("key", "has a space, which must be written %20 in a query; APISIX also accepts +", "send the key in a header, or choose one without spaces")
	}
	return nil
}

type keyAuthConfig struct {
	Header          string `json:"header"`
	Query           string `json:"query"`
	HideCredentials bool   `json:"hide_credentials"`
	Anonymous       string `json:"anonymous_consumer"`
	Realm           string `json:"realm"`
}

// unclearPattern is wire.UnclearKeyPattern for the query parameter. Envoy's expressions take only short patterns, so
// a long name is recognized by its end.
func (c *keyAuthConfig) unclearPattern() string {
	const longest = 20
	pattern, name := wire.UnclearKeyPattern, c.Query
	if len(name) > longest {
		pattern = strings.NewReplacer(`(?:^|&)`, "", `(?:[!-~]*&)?`, `[!-~]*`).Replace(pattern)
		name = strings.ToValidUTF8(name[len(name)-longest:], "")
	}
	return strings.ReplaceAll(pattern, usualKeyName, strings.ReplaceAll(regexp.QuoteMeta(name), "'", `\x27`))
}
