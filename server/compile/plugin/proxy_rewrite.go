package plugin

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_mutation/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/musterhq/muster/resource"
	"github.com/musterhq/muster/wire"
)

// proxyRewrite becomes settings of the route for path and host, and Envoy's
// header_mutation filter for headers.
func proxyRewrite() Plugin {
	const headers = `"headers": {
		"type": "object", "description": "Header changes. Keys other than add, set and remove are headers to set.",
		"properties": {
			"add":    {"type": "object", "additionalProperties": {}, "description": "Headers that are added to what the client sent."},
			"set":    {"type": "object", "additionalProperties": {}, "description": "Headers that replace what the client sent."},
			"remove": {"type": "array", "items": {"type": "string", "minLength": 1}, "description": "Names of headers to remove."}
		},
		"additionalProperties": {}
	},
	"scheme": {"x-ignored": "the scheme of the upstream"},
	"use_real_request_uri_unsafe": {"type": "boolean", "default": false, "x-only": [false], "x-reason": "Envoy routes and forwards the normalised path",
		"description": "Whether the path goes upstream as the client wrote it."}`
	const method = `"method": {"type": "string", "enum": ["GET", "POST", "PUT", "HEAD", "DELETE", "OPTIONS", "MKCOL", "COPY", "MOVE", "PROPFIND", "LOCK", "UNLOCK", "PATCH", "TRACE"],
		"description": "The method that is sent upstream."},`
	return Plugin{
		Name: "proxy-rewrite",
		Text: `Changes what is sent upstream: the method, the path, the Host and headers; in a global rule the method
and headers only. On a consumer or consumer group it changes the headers of the consumer's requests, after the
route's plugin has. Other callers can send such a header themselves, unless the route's plugin removes it.

Values of headers may hold $remote_addr, $host, $scheme, $uri, $request_uri, $request_method, $consumer_name
and $http_<header>.

X-Real-IP can be set, added to or removed like other headers. What the client sent in it is never kept, and
the upstream does not get X-Envoy-External-Address unless the plugin is in a global rule.`,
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
		Phase: Rewriting,
		Schemas: onRequests(`{
			"type": "object",
			"properties": {
				"uri": {"type": "string", "minLength": 1, "maxLength": 4096, "pattern": "^/", "description": "The path that is sent upstream. The query string is preserved."},
				"regex_uri": {"type": "array", "minItems": 2, "items": {"type": "string"}, "description": "A regular expression and the replacement for its first match in the path; $1 is its first group. With several pairs, the first that matches applies."},
				"host": {"type": "string", "pattern": "^[0-9a-zA-Z-._]+(:[0-9]{1,5})?$", "description": "The Host that is sent upstream."},
				`+method+headers+`
			}
		}`).on(`{
			"type": "object",
			"properties": {
				"uri": {"x-unsupported": "a global rule cannot change the path"},
				"regex_uri": {"x-unsupported": "a global rule cannot change the path"},
				"host": {"x-unsupported": "a global rule cannot change the host"},
				`+method+headers+`
			}
		}`, resource.WhereGlobalRule).on(`{
			"type": "object",
			"properties": {
				"uri": {"x-unsupported": "a consumer's plugin changes headers only"},
				"regex_uri": {"x-unsupported": "a consumer's plugin changes headers only"},
				"host": {"x-unsupported": "a consumer's plugin changes headers only"},
				"method": {"x-unsupported": "a consumer's plugin changes headers only"},
				`+headers+`
			}
		}`, resource.WhereConsumer, resource.WhereConsumerGroup),
		Check: checkProxyRewrite,
		CheckNew: func(config Config) resource.Problems {
			return append(checkHeaderLengths(config), hostHeaders(config)...)
		},
		Filters: []Filter{
			{Name: "proxy-rewrite", Config: &headermutationv3.HeaderMutation{}},
			{Name: "proxy-rewrite-method", Config: scripted()},
			{Name: consumerHeadersFilter, Common: switchedOn()},
		},
		Shared:   []Shared{{Name: consumerHeadersFilter, Config: noConsumerHeaders}},
		Identify: compileConsumerHeaders,
		Compile:  compileProxyRewrite,
	}
}

func checkProxyRewrite(config Config) resource.Problems {
	var problems resource.Problems
	fields := config.GetFields()
	if len(fields) == 0 {
		problems = append(problems, problemAt("", resource.CodeRequired, "needs at least one field", "uri, regex_uri, host or headers")...)
	}
	uri := fields["uri"].GetStringValue()
	if problems = append(problems, checkPath("uri", uri)...); strings.Contains(uri, "$") {
		problems = append(problems, problemAt("uri", resource.CodeUnsupported, "variables in the new path are not supported", "use regex_uri to reuse parts of the old path")...)
	}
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
	changes, found := mutations(fields["headers"].GetStructValue())
	if config.where == resource.WhereConsumer || config.where == resource.WhereConsumerGroup {
		found = append(found, checkConsumerHeaders(changes)...)
	}
	return append(problems, found...)
}

// checkHeaderLengths refuses headers that are too long for Envoy.
func checkHeaderLengths(config Config) resource.Problems {
	var problems resource.Problems
	found, _ := mutations(config.GetFields()["headers"].GetStructValue())
	for _, m := range found {
		if h := m.GetAppend().GetHeader(); resource.HeaderFault(h.GetValue()) != "" {
			problems = append(problems, problemAt("headers", resource.CodeInvalid, "the value of "+h.GetKey()+" "+resource.HeaderFault(h.GetValue()), "")...)
		}
	}
	return problems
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
					Path: below(path, name), Code: resource.CodeUnsupported, Message: "has no effect, as in API7", Hint: "use the field host to set the Host header", Warning: true,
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
		if r == '?' {
			return problemAt(field, resource.CodeUnsupported, "a query string in the new path is not supported", "write the path alone; the request's query is kept")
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
	re := regexp.MustCompile(r.Pattern)
	at := re.FindStringSubmatchIndex(path)
	if at == nil {
		return path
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
	return cmp.Or(path[:at[0]]+strings.NewReplacer(pairs...).Replace(middle)+path[at[1]:], "/")
}

// regexes reads pairs of a regular expression and its replacement.
func regexes(list *structpb.Value) []Regex {
	var out []Regex
	for pair := range slices.Chunk(list.GetListValue().GetValues(), 2) {
		out = append(out, Regex{pair[0].GetStringValue(), pair[1].GetStringValue()})
	}
	return out
}

// methodScript changes the method, which no other filter of Envoy can.
func methodScript(method string) *luav3.LuaPerRoute {
	return script(wire.MethodScript+method+"\nfunction envoy_on_request(request) request:headers():replace(\":method\", \""+method+"\") end\n", nil)
}

func compileProxyRewrite(out *Output, config Config) {
	fields := config.GetFields()
	out.Rewrite.Host = fields["host"].GetStringValue()
	out.Rewrite.Path = fields["uri"].GetStringValue()
	if out.Rewrite.Path == "" {
		out.Rewrite.Regexes = regexes(fields["regex_uri"])
	}
	if method := fields["method"].GetStringValue(); method != "" {
		out.enable("proxy-rewrite-method", methodScript(method))
	}
	if found, _ := mutations(fields["headers"].GetStructValue()); len(found) > 0 {
		out.enable("proxy-rewrite", &headermutationv3.HeaderMutationPerRoute{Mutations: &headermutationv3.Mutations{RequestMutations: out.keepRealIP(found)}})
	}
}

// mutations translates headers, in API7's order: add, set, remove.
func mutations(headers *structpb.Struct) ([]*mutationrulesv3.HeaderMutation, resource.Problems) {
	var out []*mutationrulesv3.HeaderMutation
	var problems resource.Problems
	var put func(path, name string, v *structpb.Value, action corev3.HeaderValueOption_HeaderAppendAction)
	put = func(path, name string, v *structpb.Value, action corev3.HeaderValueOption_HeaderAppendAction) {
		if isHost(name) {
			return // Envoy does not let a filter change it, and API7 sends another
		}
		if values := v.GetListValue().GetValues(); len(values) > 0 {
			for i, one := range values {
				put(path+"["+strconv.Itoa(i)+"]", name, one, action)
				action = corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
			}
			return
		}
		value, why := headerValue(v)
		if why == "" {
			why = badHeader(name)
		}
		if why != "" {
			problems = append(problems, problemAt(path, resource.CodeUnsupported, why, variablesHint)...)
			return
		}
		out = append(out, &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Append{Append: &corev3.HeaderValueOption{
			Header: &corev3.HeaderValue{Key: strings.ToLower(name), Value: value}, AppendAction: action,
			// Envoy drops a mutation whose value comes out empty, which would leave
			// the client's own header where it was to be replaced.
			KeepEmptyValue: value == "" || strings.Contains(value, "%REQ("),
		}}})
	}
	fields := headers.GetFields()
	add, set, remove := fields["add"].GetStructValue().GetFields(), fields["set"].GetStructValue().GetFields(), fields["remove"].GetListValue().GetValues()
	for _, name := range sortedKeys(add) {
		put(below("headers.add", name), name, add[name], corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)
	}
	for i, v := range fields["add"].GetListValue().GetValues() { // as response-rewrite has it
		name, value, _ := strings.Cut(v.GetStringValue(), ":")
		put("headers.add["+strconv.Itoa(i)+"]", strings.TrimSpace(name), structpb.NewStringValue(strings.TrimSpace(value)), corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD)
	}
	for _, name := range sortedKeys(set) {
		put(below("headers.set", name), name, set[name], corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
	}
	for _, name := range sortedKeys(fields) {
		if name != "add" && name != "set" && name != "remove" {
			put(below("headers", name), name, fields[name], corev3.HeaderValueOption_OVERWRITE_IF_EXISTS_OR_ADD)
		}
	}
	for i, v := range remove {
		name := v.GetStringValue()
		if isHost(name) {
			continue
		}
		if why := badHeader(name); why != "" {
			problems = append(problems, problemAt("headers.remove["+strconv.Itoa(i)+"]", resource.CodeUnsupported, why, "")...)
			continue
		}
		out = append(out, &mutationrulesv3.HeaderMutation{Action: &mutationrulesv3.HeaderMutation_Remove{Remove: strings.ToLower(name)}})
	}
	return out, problems
}

const variablesHint = "supported variables are $remote_addr, $host, $scheme, $uri, $request_uri, $request_method, $consumer_name and $http_<header>"

var headerName = regexp.MustCompile("^[-!#$%&'*+.^_`|~0-9A-Za-z]+$")

func badHeader(name string) string {
	switch {
	case !headerName.MatchString(name):
		return "not a valid header name"
	case strings.EqualFold(name, "host"):
		return "Envoy does not let a filter change Host; use host"
	}
	return ""
}

// headerValue writes a value as Envoy's substitution format.
func headerValue(v *structpb.Value) (value, why string) {
	switch k := v.GetKind().(type) {
	case *structpb.Value_NumberValue:
		return number(k.NumberValue), ""
	case *structpb.Value_StringValue:
		value = k.StringValue
	default:
		return "", "must be a string or a number"
	}
	if strings.ContainsAny(value, "\x00\r\n") {
		return "", "must not contain line breaks"
	}
	value = strings.ReplaceAll(value, "%", "%%")
	value = combinedVariable.ReplaceAllStringFunc(value, func(variable string) string {
		name := strings.Trim(variable, "${}")
		switch {
		case name == "remote_addr":
			return "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
		case name == "host":
			return "%REQ(" + wire.HostHeader + "?:AUTHORITY)%"
		case name == "request_method":
			return "%REQ(:METHOD)%"
		case name == "consumer_name":
			return "%REQ(" + ConsumerHeader + ")%"
		case name == "uri":
			return "%PATH(NQ:PATH)%"
		case name == "request_uri":
			return "%REQ(:PATH)%"
		case name == "scheme":
			return "%REQ(X-FORWARDED-PROTO)%"
		case strings.HasPrefix(name, "http_") && len(name) > len("http_"):
			return "%REQ(" + strings.ToUpper(strings.ReplaceAll(name[len("http_"):], "_", "-")) + ")%"
		}
		why = "the variable " + variable + " is not supported"
		return variable
	})
	return value, why
}
