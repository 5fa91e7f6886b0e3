package plugin

import (
	"cmp"
	_ "embed" // the script
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/internal/catalog"
	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// proxyRewrite becomes settings of the route for path and host, and Envoy's
// header_mutation filter for headers.
func proxyRewrite() Plugin {
	const headers = `"headers": {
		"type": "object", "description": "Header changes. Keys other than the following are headers to set.",
		"properties": {` + conditionalSchema + `
			"add":    {"type": "object", "additionalProperties": {}, "description": "Headers that are added to what the client sent."},
			"set":    {"type": "object", "additionalProperties": {}, "description": "Headers that replace what the client sent."},
			"remove": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "Names of headers to remove."}
		},
		"additionalProperties": {}
	},
	"scheme": {"x-ignored": "the scheme of the upstream"}`
	const original = `"use_real_request_uri_unsafe": {"type": "boolean", "default": false,
		"description": "Whether the path goes upstream as the client wrote it. Only the embedded gateway serves such a route."},`
	const normalized = `"use_real_request_uri_unsafe": {"type": "boolean", "default": false, "x-only": [false], "x-reason": "only routes and services can change the path",
		"description": "Whether the path goes upstream as the client wrote it."},`
	const method = `"method": {"type": "string", "enum": ["GET", "POST", "PUT", "HEAD", "DELETE", "OPTIONS", "MKCOL", "COPY", "MOVE", "PROPFIND", "LOCK", "UNLOCK", "PATCH", "TRACE"],
		"description": "The method that is sent upstream."},`
	return Plugin{
		Name: "proxy-rewrite",
		Text: `Changes what is sent upstream: the method, the path, the Host and headers; in a global rule the method
and headers only. On a consumer or consumer group it changes the headers of the consumer's requests, after the
route's plugin has. Other callers can send such a header themselves, unless the route's plugin removes it.
APISIX skips a consumer's plugin on a route that has its own, so that combination gets a warning. It is rejected
if a later plugin, such as forward-auth, decides by a header that a consumer's plugin changes.

Values of headers may contain [variables](variables.md), and groups of regex_uri such as $1. Setting a header to a
value that is empty removes it. add replaces a header that can have only one value, such as Authorization,
Content-Type or User-Agent.
Setting or removing X-Tenant also removes the client's x_tenant, which many upstreams take for the same header.

X-Real-IP can be set, added to or removed like other headers. What the client sent in it is never kept, and
the upstream does not get X-Envoy-External-Address unless the plugin is in a global rule.

uri and regex_uri may have a query, which the request's own follows. Groups and variables are escaped: in a
parameter's value they cannot add another parameter, and a request that would put . or .. into the path gets 400.
Afterwards, variables such as $args in logs and response headers have the new query.

For a query, for variables in uri other than $uri, and for groups in headers, Envoy needs
[an agent](../operate/agent-plugins.md); without one it responds with 503.

With use_real_request_uri_unsafe the upstream gets [the original path](../traffic/applications.md#the-original-path), while routes and
plugins see the normalized one. Envoy responds with 503 on such a route.`,
		Example: `
services:
  - name: shop
    upstream: {nodes: [{host: 10.0.0.5, port: 8080}]}
    routes:
      - name: orders
        uris: [/v1/orders/*]
        plugins:
          proxy-rewrite:
            regex_uri: ["^/v1/(.*)", "/$1"]
            headers: {set: {X-Client: $remote_addr}, remove: [X-Debug]}
global_rules:
  proxy-rewrite: {headers: {set: {X-Gateway: muster}}}`,
		Position:    rewriteAt(150),
		Sets:        rewrittenVariables,
		variables:   rewriteVariables,
		Environment: Environment{Needed: "host"},
		Phase:       Rewriting,
		SideBySide:  true,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"uri": {"type": "string", "minLength": 1, "maxLength": 4096, "pattern": "^/", "description": "The path that is sent upstream, with an optional query. It may contain the variables of cache keys, such as $uri or $arg_id. The request's query is preserved."},
				"regex_uri": {"type": "array", "minItems": 2, "items": {"type": "string"}, "description": "A regular expression and the replacement for its first match in the path; $1 is its first group. With several pairs, the first that matches applies."},
				"host": {"type": "string", "pattern": "^[0-9a-zA-Z-._]+(:[0-9]{1,5})?$", "description": "The Host that is sent upstream, unless the upstream has pass_host rewrite or node."},
				`+method+original+headers+`
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"uri": {"x-unsupported": "a global rule cannot change the path"},
				"regex_uri": {"x-unsupported": "a global rule cannot change the path"},
				"host": {"x-unsupported": "a global rule cannot change the host"},
				`+method+normalized+headers+`
			}
		}`, resource.WhereGlobalRule).on(`{
			"type": "object",
			"properties": {
				"uri": {"x-unsupported": "a consumer's plugin changes headers only"},
				"regex_uri": {"x-unsupported": "a consumer's plugin changes headers only"},
				"host": {"x-unsupported": "a consumer's plugin changes headers only"},
				"method": {"x-unsupported": "a consumer's plugin changes headers only"},
				`+normalized+headers+`
			}
		}`, resource.WhereConsumer, resource.WhereConsumerGroup),
		Check: checkProxyRewrite,
		CheckNew: func(config Config) resource.Problems {
			config, _ = withGroupHeaders(config)
			return slices.Concat(checkHeaderLengths(config), hostHeaders(config), mixedHeaders(config), clientHeaders(config))
		},
		Filters: []Filter{
			{Name: "proxy-rewrite", Config: &headermutationv3.HeaderMutation{}},
			{Name: methodFilter, Config: scripted(), Common: script(newMethodScript, nil), When: wire.NewMethodHeader, twin: GlobalPrefix + methodFilter, required: true},
			// Its ECDS update exempts a consumer from the routes' restrictions before the route configuration arrives.
			{Name: consumerHeadersFilter, Common: switchedOn(), with: ownRestrictions},
		},
		Shared:   []Shared{{Name: consumerHeadersFilter, Config: noConsumerHeaders}},
		Identify: compileConsumerHeaders,
		Compile:  compileProxyRewrite,
	}
}

// oldPath matches the variable uri.
var oldPath = regexp.MustCompile(`\$uri\b|\$\{uri\}`)

func checkProxyRewrite(config Config) resource.Problems {
	var problems resource.Problems
	fields := config.GetFields()
	if len(fields) == 0 {
		problems = append(problems, problemAt("", resource.CodeRequired, "needs at least one field", "uri, regex_uri, host or headers")...)
	}
	uri := fields["uri"].GetStringValue()
	problems = slices.Concat(problems, checkPath("uri", uri), checkPathVariables(config), checkOriginalPath(config))
	if pair := fields["regex_uri"].GetListValue().GetValues(); pair != nil {
		if fields["uri"] != nil {
			problems = append(problems, problemAt("regex_uri", resource.CodeConflict, "has no effect when uri is set", "remove one of them")...)
		}
		if len(pair)%2 != 0 {
			return append(problems, problemAt("regex_uri", resource.CodeInvalid, "the last regular expression has no replacement", "")...)
		}
		for i, one := range regexes(fields["regex_uri"]) {
			problems = append(problems, one.check("regex_uri", 2*i)...)
		}
	}
	config, _ = withGroupHeaders(config)
	changes, found := mutations(config.GetFields()["headers"].GetStructValue(), catalog.InRequestHeaders)
	if config.where == resource.WhereConsumer || config.where == resource.WhereConsumerGroup {
		found = append(found, checkConsumerHeaders(changes)...)
	}
	return append(problems, found...)
}

// hostHeaders warns of a Host among the headers. API7 sends another in its place.
func hostHeaders(config Config) resource.Problems {
	var problems resource.Problems
	headers := config.GetFields()["headers"].GetStructValue().GetFields()
	for path, fields := range map[string]*structpb.Struct{
		"headers": {Fields: headers}, "headers.add": headers["add"].GetStructValue(), "headers.set": headers["set"].GetStructValue(),
	} {
		for name := range fields.GetFields() {
			if isHost(name) {
				problems = append(problems, resource.Problem{
					Path: below(path, name), Code: resource.CodeUnsupported, Message: "has no effect", Hint: "use the field host to set the Host header", Warning: true,
				})
			}
		}
	}
	return problems
}

func isHost(header string) bool { return strings.EqualFold(header, "host") }

// checkPath refuses what cannot stand in a path that is sent.
func checkPath(field, path string) resource.Problems {
	for _, r := range path {
		if r <= ' ' || r >= 0x7f || r == '#' {
			return problemAt(field, resource.CodeInvalid, fmt.Sprintf("%q is not allowed unescaped in a path", r), "escape it, for example a space as %20")
		}
	}
	return nil
}

// maxGroups leaves three of the ten groups that a replacement can name.
const maxGroups = 6

// check finds what cannot be honoured of a pair that stands at a place of a field.
func (r Regex) check(field string, at int) resource.Problems {
	pattern, replacement := fmt.Sprintf("%s[%d]", field, at), fmt.Sprintf("%s[%d]", field, at+1)
	re, err := regexp.Compile("(?:" + r.Pattern + ")") // that also finds a \Q without \E
	if err != nil {
		return problemAt(pattern, resource.CodeInvalid, "not a valid RE2 regular expression, which Envoy requires", `RE2 has no lookaround and no backreferences, and \Q needs its \E`)
	}
	if re.NumSubexp() > maxGroups {
		return problemAt(pattern, resource.CodeUnsupported, "more than 6 capture groups are not supported", "use (?:...) for groups that the replacement does not use")
	}
	if problems := checkPath(replacement, r.Substitution); problems != nil {
		return problems
	}
	if _, err := substitution(r.Substitution, re.NumSubexp(), 0); err != "" {
		return problemAt(replacement, resource.CodeUnsupported, err, "$1 to $6, or ${1}, refer to the groups; $0 is the whole match")
	}
	return nil
}

// substitution writes nginx's replacement as RE2's, with the groups' numbers
// moved. It returns why that cannot be, if so.
func substitution(template string, groups, shift int) (string, string) {
	var b strings.Builder
	for i := 0; i < len(template); i++ {
		switch c := template[i]; {
		case c == '\\':
			b.WriteString(`\\`)
		case c != '$':
			b.WriteByte(c)
		default:
			rest := template[i+1:]
			digits := strings.TrimPrefix(rest, "{")
			n := 0
			for n < len(digits) && '0' <= digits[n] && digits[n] <= '9' {
				n++
			}
			group, err := strconv.Atoi(digits[:n])
			braced := digits != rest
			if err != nil || braced && (n == len(digits) || digits[n] != '}') {
				return "", "variables in the replacement are not supported"
			}
			if group > groups {
				return "", "the replacement refers to a group that the regular expression does not have"
			}
			i += n
			if braced {
				i += 2
			}
			b.WriteString(`\` + strconv.Itoa(group+shift))
		}
	}
	return b.String(), ""
}

// Whole translates it for Envoy. Envoy replaces every match and API7 the first, so the regex covers
// the text around the first match.
func (r Regex) Whole() (regex, replacement string) {
	groups := regexp.MustCompile(r.Pattern).NumSubexp()
	middle, _ := substitution(r.Substitution, groups, 2)
	return `^((?s:.*?))(` + r.Pattern + `)((?s:.*))$`, `\1` + middle + `\` + strconv.Itoa(groups+3)
}

// Rewritten is what becomes of a path that is known. It is never empty: Envoy would keep the old
// one.
func (r Regex) Rewritten(path string) string {
	result, _ := r.replace(path)
	return cmp.Or(result, "/")
}

func (r Regex) replace(path string) (result string, matched bool) {
	re := regexp.MustCompile(r.Pattern)
	at := re.FindStringSubmatchIndex(path)
	if at == nil {
		return path, false
	}
	pairs := []string{`\\`, `\`}
	for i := range len(at) / 2 {
		text := ""
		if at[2*i] >= 0 {
			text = path[at[2*i]:at[2*i+1]]
		}
		pairs = append(pairs, `\`+strconv.Itoa(i), text)
	}
	middle, _ := substitution(r.Substitution, re.NumSubexp(), 0)
	return path[:at[0]] + strings.NewReplacer(pairs...).Replace(middle) + path[at[1]:], true
}

// methodFilter changes the method, which only a script can.
const methodFilter = "proxy-rewrite-method"

//go:embed new_method.lua
var newMethodScript string // begins with wire.NewMethodScript

// methodScript is the script of an object that does not share newMethodScript.
func methodScript(method string) *luav3.LuaPerRoute {
	return script(wire.MethodScript+method+"\nfunction envoy_on_request(request) request:headers():replace(\":method\", \""+method+"\") end\n", nil)
}

func compileProxyRewrite(out *Output, config Config) {
	fields := config.GetFields()
	out.Rewrite.Host = fields["host"].GetStringValue()
	switch uri := fields["uri"].GetStringValue(); {
	case computedField(config) != "":
		out.computeTarget(config)
	case uri == "":
		out.Rewrite.Regexes = out.forEscapedPaths(regexes(fields["regex_uri"]))
		out.warnOfEmptyPaths()
	case oldPath.MatchString(uri):
		out.Rewrite.Regexes = []Regex{{"^.*$", oldPath.ReplaceAllLiteralString(uri, "${0}")}}
	default:
		out.Rewrite.Path = uri
	}
	if fields[originalPathField].GetBoolValue() {
		out.forwardOriginalPath()
	}
	headers := out.captureGroups(config).GetFields()["headers"].GetStructValue()
	switch method := fields["method"].GetStringValue(); {
	case method == "", !out.claim(claim{field: "method", subject: "the method", value: method}):
	case !out.global():
		out.require(methodFilter)
		out.mutate("proxy-rewrite", addition(wire.NewMethodHeader, method, corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD))
	default:
		out.enable(methodFilter, methodScript(method))
	}
	if found := out.requestMutations(headers); len(found) > 0 {
		out.enable("proxy-rewrite", &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{RequestMutations: out.keepRealIP(found)}})
	}
}

// warnOfEmptyPaths warns if regex_uri leaves no path, or one without its slash, of the shortest path of one of the route's URIs.
func (o *Output) warnOfEmptyPaths() {
	for _, uri := range o.route.GetUris() {
		path := strings.TrimSuffix(uri, "*")
		for i, r := range o.Rewrite.Regexes {
			if strings.HasPrefix(r.Substitution, "/") {
				continue
			}
			if result, matched := r.replace(path); matched && !strings.HasPrefix(result, "/") {
				o.warn(fmt.Sprintf("regex_uri[%d]", 2*i+1), "makes of "+path+" a path that does not begin with a slash, for which APISIX responds with an error; an empty one becomes / or stays unchanged here",
					`begin it with a slash, as in ["^/api/?(.*)", "/$1"]`)
				return
			}
		}
	}
}

// rewrittenVariables is the plugin's Sets.
func rewrittenVariables(c Config) (variables []string) {
	if c.GetFields()["method"] != nil {
		variables = []string{"request_method"}
	}
	c, _ = withGroupHeaders(c)
	changes, _ := mutations(c.GetFields()["headers"].GetStructValue(), catalog.InRequestHeaders)
	for _, m := range changes {
		variables = append(variables, "http_"+changedHeader(m))
	}
	return variables
}
